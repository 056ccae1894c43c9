use super::*;
use fastrand::Rng;
use std::collections::BTreeSet;
use std::convert::Infallible;

const M: usize = 8;
const NEAREST: usize = 10;

type Vector = [f32; 8];

struct Vectors(Vec<Vector>);

impl Points for Vectors {
    type Vector = Vector;

    fn vector(&self, node: u32) -> &Vector {
        &self.0[node as usize]
    }

    fn between(&self, a: &Vector, b: &Vector) -> f64 {
        a.iter().zip(b).map(|(a, b)| f64::from(a - b).powi(2)).sum()
    }

    fn measure(&self, query: &Vector, nodes: &[u32], mut visit: impl FnMut(u32, f64)) {
        nodes.iter().for_each(|&node| visit(node, self.distance(query, node)));
    }

    fn are_copies(&self, a: u32, b: u32) -> bool {
        self.vector(a) == self.vector(b)
    }
}

struct Model {
    graph: HnswGraph,
    vectors: Vectors,
    nodes: BTreeSet<u32>,
    rng: Rng,
}

impl Model {
    fn new(seed: u64, ids: usize) -> Model {
        let (graph, vectors) = (HnswGraph::new(M, 60, seed), Vectors(vec![Vector::default(); ids]));
        Model { graph, vectors, nodes: BTreeSet::new(), rng: Rng::with_seed(seed) }
    }

    fn random_vector(&mut self) -> Vector {
        std::array::from_fn(|_| self.rng.f32())
    }

    fn insert(&mut self, node: u32, vector: Vector) {
        self.vectors.0[node as usize] = vector;
        self.graph.reserve(node);
        self.graph.insert(&self.vectors, node);
        self.nodes.insert(node);
    }

    fn remove(&mut self, node: u32) {
        self.nodes.remove(&node);
        self.graph.remove(&self.vectors, node, || self.nodes.first().copied());
    }

    fn rename(&mut self, old: u32, new: u32) {
        self.vectors.0[new as usize] = self.vectors.0[old as usize];
        self.graph.rename(old, new);
        self.nodes.remove(&old);
        self.nodes.insert(new);
    }

    fn search(&self, query: &Vector, accepts: Option<&dyn Fn(u32) -> bool>, budget: usize) -> FoundNodes {
        let spend = &|_| Ok::<(), Infallible>(());
        let params = SearchParams { query, width: 3 * NEAREST, radius: None, accepts, budget, spend };
        let Ok(found) = self.graph.search(&self.vectors, &params);
        found
    }

    /// Returns the share of the nearest accepted nodes that searches find.
    fn recall(&mut self, accepts: Option<&dyn Fn(u32) -> bool>) -> f64 {
        const QUERIES: usize = 50;
        let mut hits = 0;
        for _ in 0..QUERIES {
            let query = self.random_vector();
            let mut exact =
                Vec::from_iter(self.nodes.iter().copied().filter(|&it| accepts.is_none_or(|f| f(it))));
            exact.sort_by(|&a, &b| {
                self.vectors.distance(&query, a).total_cmp(&self.vectors.distance(&query, b))
            });
            let found = self.search(&query, accepts, usize::MAX).nodes;
            assert!(found.iter().all(|node| exact.contains(node)));
            hits += found.iter().take(NEAREST).filter(|node| exact[..NEAREST].contains(node)).count();
        }
        hits as f64 / (QUERIES * NEAREST) as f64
    }

    fn check_links(&self) {
        let graph = &self.graph;
        let has_level = |node: &u32, level| self.nodes.contains(node) && graph.levels(*node).count() > level;
        for &node in &self.nodes {
            for (level, targets) in graph.levels(node).enumerate() {
                let sources = graph.sources(node, level);
                assert!(targets.len() <= if level == 0 { 2 * M } else { M });
                for links in [targets, sources] {
                    assert_eq!(BTreeSet::from_iter(links).len(), links.len(), "a link of {node} is repeated");
                    assert!(links.iter().all(|other| *other != node && has_level(other, level)));
                }
                assert!(targets.iter().all(|&target| graph.sources(target, level).contains(&node)));
                assert!(
                    sources.iter().all(|&source| graph.levels(source).nth(level).unwrap().contains(&node))
                );
            }
            assert!(self.nodes.len() == 1 || !graph.sources(node, 0).is_empty(), "no link leads to {node}");
        }
        let top_level = self.nodes.iter().map(|&node| graph.levels(node).count() - 1).max();
        assert_eq!(graph.top_level(), top_level.unwrap_or(0));
    }
}

#[test]
fn links_stay_consistent_through_insertions_removals_and_renames() {
    const IDS: u32 = 300;
    for seed in 0..4 {
        let mut model = Model::new(seed, IDS as usize);
        let common = [(); 3].map(|()| model.random_vector());
        for step in 0..1500 {
            let [node, other] = [(); 2].map(|()| model.rng.u32(..IDS));
            match (model.nodes.contains(&node), model.rng.u8(..4)) {
                (false, 0) => model.insert(node, common[other as usize % common.len()]),
                (false, _) => {
                    let vector = model.random_vector();
                    model.insert(node, vector);
                }
                (true, 0) if !model.nodes.contains(&other) => model.rename(node, other),
                (true, _) => model.remove(node),
            }
            if step % 25 == 0 {
                model.check_links();
            }
        }
        while let Some(&node) = model.nodes.first() {
            model.remove(node);
            model.check_links();
        }
        assert!(model.search(&common[0], None, usize::MAX).nodes.is_empty());
    }
}

#[test]
fn recall_survives_the_removal_of_most_nodes() {
    let mut model = Model::new(1, 3000);
    for node in 0..3000 {
        let vector = model.random_vector();
        model.insert(node, vector);
    }
    assert!(model.recall(None) > 0.95 && model.recall(Some(&|node| node % 7 == 0)) > 0.95);
    assert!(!model.search(&Vector::default(), None, 20).is_complete);
    // First a whole region goes, and then most of the rest.
    let removals: [fn(u32, &Vector) -> bool; 2] = [|_, vector| vector[0] < 0.5, |node, _| node % 5 > 0];
    for is_removed in removals {
        for node in model.nodes.clone() {
            if is_removed(node, model.vectors.vector(node)) {
                model.remove(node);
            }
        }
        model.check_links();
        assert!(model.recall(None) > 0.95);
    }
}

#[test]
fn removals_keep_distant_clusters_connected() {
    const LEN: u32 = 1500;
    for seed in 0..2 {
        let mut model = Model::new(seed, LEN as usize);
        let centers = [(); 10].map(|()| model.random_vector());
        for node in 0..LEN {
            let (center, noise) = (centers[model.rng.usize(..centers.len())], model.random_vector());
            model.insert(node, std::array::from_fn(|at| center[at] + noise[at] / 20.0));
        }
        // The oldest nodes have the links between the clusters.
        (0..LEN * 4 / 5).for_each(|node| model.remove(node));
        model.check_links();
        for node in model.nodes.iter().copied().step_by(10) {
            let found = model.search(&centers[0], Some(&|other| other == node), usize::MAX);
            assert_eq!(found.nodes, [node]);
        }
    }
}

#[test]
fn random_removals_leave_each_cluster_a_way_out() {
    for seed in 0..4 {
        let mut model = Model::new(seed, 1000);
        let centers = [(); 10].map(|()| model.random_vector());
        // Clusters that are added one after the other have the fewest links between them.
        for node in 0..1000 {
            let (center, noise) = (centers[node as usize / 100], model.random_vector());
            model.insert(node, std::array::from_fn(|at| center[at] + noise[at] / 20.0));
        }
        let mut nodes = Vec::from_iter(0..1000);
        model.rng.shuffle(&mut nodes);
        nodes.drain(..800).for_each(|node| model.remove(node));
        for start in nodes {
            let (mut reached, mut next) = (BTreeSet::from([start]), vec![start]);
            while let Some(node) = next.pop() {
                next.extend(
                    model.graph.levels(node).next().unwrap().iter().filter(|&&to| reached.insert(to)),
                );
            }
            assert_eq!(reached.len(), 200, "seed {seed}");
        }
    }
}

#[test]
fn a_failed_search_does_not_affect_the_next() {
    let mut model = Model::new(1, 200);
    for node in 0..200 {
        let vector = model.random_vector();
        model.insert(node, vector);
    }
    let (query, calls) = (&model.random_vector(), std::cell::Cell::new(0));
    let expected = model.search(query, None, usize::MAX).nodes;
    let spend = &|_| if calls.replace(calls.get() + 1) < 3 { Ok(()) } else { Err(()) };
    let params = SearchParams { query, width: 30, radius: None, accepts: None, budget: usize::MAX, spend };
    assert!(model.graph.search(&model.vectors, &params).is_err());
    assert_eq!(model.search(query, None, usize::MAX).nodes, expected);
}
