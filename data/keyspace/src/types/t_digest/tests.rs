use super::*;
use fastrand::Rng;
use std::f64::consts::TAU;

/// A digest as one plain list. Replicas of every release must compute the same centroids, to the last bit.
#[derive(Clone)]
struct Model {
    compression: u32,
    centroids: Vec<Centroid>,
}

impl Model {
    fn sorted(&self) -> Vec<Centroid> {
        let mut all = self.centroids.clone();
        all.sort_by(|a, b| a.mean.total_cmp(&b.mean).then(a.weight.total_cmp(&b.weight)));
        all
    }

    fn merged(&self) -> Vec<Centroid> {
        let total: f64 = self.centroids.iter().map(|centroid| centroid.weight).sum();
        let scale = f64::from(self.compression) / (TAU * total * total.ln());
        let limit_at = |weight: f64| weight / total * (1.0 - weight / total);
        let (mut all, mut before) = (self.sorted(), 0.0);
        all.dedup_by(|next, current| {
            let weight = current.weight + next.weight;
            let fits = weight * scale <= limit_at(before).min(limit_at(before + weight));
            if fits {
                let mean = current.mean + (next.mean - current.mean) * next.weight / weight;
                *current = Centroid { mean, weight };
            } else {
                before += current.weight;
            }
            fits
        });
        all
    }

    fn push(&mut self, centroid: Centroid) {
        if self.centroids.len() + 1 >= DigestTotals::empty(self.compression).capacity() {
            self.centroids = self.merged();
        }
        self.centroids.push(centroid);
    }

    fn check(&self, digest: &TDigestValue) {
        let bits = |all: Vec<Centroid>| Vec::from_iter(all.iter().map(|it| (it.mean.to_bits(), it.weight)));
        assert_eq!(bits(digest.centroids()), bits(self.sorted()));
        assert_eq!(bits(digest.merged_centroids()), bits(self.merged()));
    }
}

fn random_digest(rng: &mut Rng) -> (TDigestValue, Model) {
    let (compression, has_repeats) = ([1, 10, 200][rng.usize(..3)], rng.bool());
    let (mut digest, mut model) =
        (TDigestValue::empty(compression), Model { compression, centroids: Vec::new() });
    for _ in 0..[0, 1, 40, 2000][rng.usize(..4)] {
        let mean = if has_repeats { [-1.5, -0.0, 0.0, 7.0][rng.usize(..4)] } else { rng.f64() - 0.5 };
        digest.add(&[mean]).unwrap();
        model.push(Centroid { mean, weight: 1.0 });
    }
    model.check(&digest);
    (digest, model)
}

#[test]
fn additions_unions_and_reloads_agree_with_a_plain_list() {
    for seed in 0..40 {
        println!("seed {seed}");
        let rng = &mut Rng::with_seed(seed);
        let sources = [(); 3].map(|()| random_digest(rng));
        let mut model = Model { compression: [2, 100][rng.usize(..2)], centroids: Vec::new() };
        for (_, source) in sources.iter().filter(|(_, source)| !source.centroids.is_empty()) {
            model.centroids = model.merged();
            source.merged().into_iter().for_each(|centroid| model.push(centroid));
        }
        let union = TDigestValue::union(model.compression, sources.iter().map(|(digest, _)| digest)).unwrap();
        model.check(&union);
        model.check(&TDigestValue::from_centroids(*union.totals(), model.centroids.clone()).unwrap());
    }
}
