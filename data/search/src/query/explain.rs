//! Formats a parsed query for FT.EXPLAIN.

use super::{Query, QueryNode, TermPattern, TextFieldMask, VectorClause};
use crate::deadline::TimeoutChecker;
use crate::definition::IndexDefinition;
use crate::error::Error;
use std::borrow::Cow;

struct ExplainPrinter<'a> {
    definition: &'a IndexDefinition,
    query: &'a Query,
    deadline: &'a TimeoutChecker<'a>,
    depth: usize,
    out: String,
}

type PrintResult = Result<(), Error>;

impl Query {
    pub(crate) fn explain(
        &self,
        definition: &IndexDefinition,
        deadline: &TimeoutChecker<'_>,
    ) -> Result<String, Error> {
        let mut printer = ExplainPrinter { definition, query: self, deadline, depth: 0, out: String::new() };
        let Some(knn) = &self.knn else { return printer.node(&self.filter).map(|()| printer.out) };
        let nearest = format!("{{K={} nearest vectors {}}}", knn.k, printer.similarity(&knn.to));
        match &self.filter {
            QueryNode::All => printer.line(&format!("VECTOR {nearest}"))?,
            filter => printer.block("VECTOR ", &format!(" => {nearest}"), [filter], ExplainPrinter::node)?,
        }
        Ok(printer.out)
    }
}

fn text(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(bytes)
}

impl QueryNode {
    /// Returns a leaf node's type name and term, for FT.PROFILE and EXPLAINSCORE.
    pub(crate) fn label(&self, definition: &IndexDefinition) -> (&'static str, String) {
        let name = |field: &usize| format!("@{}", text(&definition.fields[*field].name));
        match self {
            QueryNode::Words { pattern, .. } => ("TEXT", pattern.describe()),
            QueryNode::Stemmed { word, .. } => ("TEXT", text(word).into()),
            QueryNode::Sounds { sound, .. } => ("TEXT", format!("<{}", text(sound))),
            QueryNode::Phrase { words, .. } => ("TEXT", format!("\"{}\"", text(&words.join(&b' ')))),
            QueryNode::Tags { patterns, .. } => {
                ("TAG", Vec::from_iter(patterns.iter().map(TermPattern::describe)).join("|"))
            }
            QueryNode::Numbers { field, .. } => ("NUMERIC", name(field)),
            QueryNode::Circle { field, .. } => ("GEO", name(field)),
            QueryNode::Missing { field } => ("MISSING", name(field)),
            QueryNode::Range(_) => ("METRIC - VECTOR DISTANCE", String::new()),
            QueryNode::Keys(_) => ("ID-LIST", String::new()),
            QueryNode::All => ("WILDCARD", String::new()),
            _ => ("EMPTY", String::new()),
        }
    }
}

impl TermPattern {
    fn describe(&self) -> String {
        match self {
            TermPattern::Exact(word) if word.is_empty() => "\"\"".into(),
            TermPattern::Exact(word) => text(word).into(),
            TermPattern::Prefix(word) => format!("PREFIX{{{}*}}", text(word)),
            TermPattern::Suffix(word) => format!("SUFFIX{{*{}}}", text(word)),
            TermPattern::Infix(word) => format!("INFIX{{*{}*}}", text(word)),
            TermPattern::Fuzzy { word, .. } => format!("FUZZY{{{}}}", String::from_iter(word)),
            TermPattern::TooShort(pattern) => pattern.describe(),
            TermPattern::Wildcard(word) => format!("WILDCARD{{{}}}", text(word)),
        }
    }
}

impl ExplainPrinter<'_> {
    fn line(&mut self, line: &str) -> PrintResult {
        self.out.extend(std::iter::repeat_n("  ", self.depth).chain([line, "\n"]));
        self.deadline.spend(self.depth + line.len())
    }

    fn block<T>(
        &mut self,
        head: &str,
        tail: &str,
        items: impl IntoIterator<Item = T>,
        print: impl Fn(&mut Self, T) -> PrintResult,
    ) -> PrintResult {
        self.line(&format!("{head}{{"))?;
        self.depth += 1;
        items.into_iter().try_for_each(|item| print(self, item))?;
        self.depth -= 1;
        self.line(&format!("}}{tail}"))
    }

    fn node(&mut self, node: &QueryNode) -> PrintResult {
        let (head, tail) = match node {
            QueryNode::And(_) => ("INTERSECT ", String::new()),
            QueryNode::Or(_) => ("UNION ", String::new()),
            QueryNode::Not(_) => ("NOT", String::new()),
            QueryNode::Optional(_) => ("OPTIONAL", String::new()),
            QueryNode::Near { proximity, .. } => {
                let slop = proximity.slop.map(|slop| format!(" $slop: {slop};")).unwrap_or_default();
                ("INTERSECT ", format!(" => {{{slop} $inorder: {}; }}", proximity.is_in_order))
            }
            QueryNode::Weighted(node, weight) => {
                self.node(node)?;
                self.out.insert_str(self.out.len() - 1, &format!(" => {{ $weight: {weight}; }}"));
                return Ok(());
            }
            _ => return self.leaf(node),
        };
        self.block(head, &tail, node.parts(), Self::node)
    }

    fn leaf(&mut self, node: &QueryNode) -> PrintResult {
        let scope = node.text_fields().map(|fields| self.scope(fields)).unwrap_or_default();
        let line = |printer: &mut Self, line: Cow<'_, str>| printer.line(&format!("{scope}{line}"));
        let single = match node {
            QueryNode::Stemmed { word, stem, .. } => {
                let expanded = |sign| format!("{sign}{}(expanded)", text(stem)).into();
                let words =
                    [text(word), expanded("+")].into_iter().chain((stem != word).then(|| expanded("")));
                return self.block(&format!("{scope}UNION "), "", words, line);
            }
            QueryNode::Phrase { words, .. } => {
                return self.block(&format!("{scope}EXACT "), "", words.iter().map(|word| text(word)), line);
            }
            QueryNode::Tags { field, patterns } => {
                let tags = patterns.iter().map(|pattern| pattern.describe().into());
                return self.block(&format!("TAG:@{} ", self.name(*field)), "", tags, line);
            }
            QueryNode::Keys(keys) => return self.block("IDS ", "", keys.iter().map(|key| text(key)), line),
            QueryNode::Words { pattern, .. } => pattern.describe(),
            QueryNode::Sounds { sound, .. } => format!("<{}(expanded)", text(sound)),
            QueryNode::Numbers { field, range } => {
                let (min, max) = (*range.start(), *range.end());
                let (min, above) = bound(min, min.next_down());
                let (max, below) = bound(max, max.next_up());
                format!("NUMERIC {{{min:.6} {above} @{} {below} {max:.6}}}", self.name(*field))
            }
            QueryNode::Circle { field, center, meters } => {
                let name = self.name(*field);
                let longitude = center.longitude;
                let latitude = center.latitude;
                format!("GEO {name}:{{{longitude:.6},{latitude:.6} --> {meters:.6} m}}")
            }
            QueryNode::Missing { field } => format!("ISMISSING{{{}}}", self.name(*field)),
            QueryNode::Range(place) => {
                let range = &self.query.ranges[*place];
                format!(
                    "VECTOR {{Vectors within the distance {} {}}}",
                    range.radius,
                    self.similarity(&range.to)
                )
            }
            QueryNode::All => "<WILDCARD>".into(),
            _ => "<empty>".into(),
        };
        line(self, single.into())
    }

    fn name(&self, field: usize) -> Cow<'_, str> {
        text(&self.definition.fields[field].name)
    }

    fn scope(&self, fields: TextFieldMask) -> String {
        let names = self.definition.fields.iter().filter(|field| field.text_bit() & fields != 0);
        match fields {
            TextFieldMask::MAX => String::new(),
            0 => "@NULL:".into(),
            _ => format!("@{}:", Vec::from_iter(names.map(|field| text(&field.name))).join("|")),
        }
    }

    fn similarity(&self, to: &VectorClause) -> String {
        let alias = to.alias.as_ref().map(|alias| format!(", yields distance as `{}`", text(alias)));
        format!("in vector index associated with field @{}{}", self.name(to.field), alias.unwrap_or_default())
    }
}

/// Returns a range bound and its comparison operator for display.
///
/// The parser stores an exclusive bound such as `(5` as the adjacent double, inclusive. To recover the form that the
/// user wrote, this picks whichever prints shorter: the stored value (`inside`) with `<=`, or the next double beyond it
/// (`outside`) with `<`.
fn bound(inside: f64, outside: f64) -> (f64, &'static str) {
    if outside.to_string().len() < inside.to_string().len() { (outside + 0.0, "<") } else { (inside, "<=") }
}
