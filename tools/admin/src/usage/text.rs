//! Prints the memory report in human-readable form.

use common::print_line;
use common::progress::counted;
use common::table::Align::{Left, Right};
use common::table::{Table, bytes};
use survey::usage::{CompressionSavings, MemoryReport, MemoryUsage, NamedUsage, PrefixUsage};

/// The maximum number of prefixes shown under one parent.
const PREFIXES_MAX: usize = 15;
const KEYS_MAX: usize = 10;
const NAME_CHARS_MAX: usize = 80;
const BAR_CHARS: f64 = 20.0;

pub(super) fn print(report: &MemoryReport) {
    let total = &report.total;
    if report.measured_keys == 0 {
        print_line!("No keys were found.");
    } else {
        let about = if report.is_exact { "" } else { "About " };
        let keys = counted(total.keys, "key", "keys");
        print_line!(
            "{about}{} in {keys}. Without expiry: {} of the memory, {} of the keys.\n",
            bytes(total.bytes),
            percent(total.bytes_without_expiry, total.bytes),
            percent(total.keys_without_expiry, total.keys),
        );
        let mut prefixes = table("prefix", "types", report);
        add_prefixes(&mut prefixes, &report.prefixes, 0, report);
        print_line!("{prefixes}");
        print_parts("type", &report.types, report);
        if report.databases.iter().any(|database| database.name != "0") {
            print_parts("database", &report.databases, report);
        }
        print_largest(report);
        print_compression(report);
    }
    report.notes.iter().for_each(|note| print_line!("{note}"));
    if !report.is_exact {
        print_line!("--full counts every key.");
    }
}

fn table(first: &'static str, last: &'static str, report: &MemoryReport) -> Table {
    let mut columns = vec![(first, Left), ("memory", Right)];
    columns.extend((!report.is_exact).then_some(("margin", Right)));
    columns.extend([("share", Right), ("", Left), ("keys", Right), ("no expiry", Right), (last, Left)]);
    Table::new(&columns)
}

fn cells(name: String, amount: &MemoryUsage, report: &MemoryReport) -> Vec<String> {
    let bar = "█".repeat((BAR_CHARS * ratio(amount.bytes, report.total.bytes)).round() as usize);
    let mut cells = vec![name, bytes(amount.bytes)];
    cells.extend((!report.is_exact).then(|| format!("±{}", percent(amount.margin_bytes, amount.bytes))));
    let lasting = percent(amount.bytes_without_expiry, amount.bytes);
    cells.extend([percent(amount.bytes, report.total.bytes), bar, amount.keys.to_string(), lasting]);
    cells
}

/// Adds a row for each prefix. Nested prefixes are shown only if they use at least 1% of all memory.
fn add_prefixes(table: &mut Table, prefixes: &[PrefixUsage], depth: usize, report: &MemoryReport) {
    let is_shown = |prefix: &&PrefixUsage| depth == 0 || prefix.amount.bytes >= report.total.bytes / 100;
    let (shown, rest) = prefixes.split_at(prefixes.iter().take(PREFIXES_MAX).take_while(is_shown).count());
    let indent = "  ".repeat(depth);
    for prefix in shown {
        let types: Vec<&str> = prefix.types.iter().map(|part| part.name.as_str()).collect();
        let cells = cells(format!("{indent}{}", shortened(&prefix.name)), &prefix.amount, report);
        table.row(cells.into_iter().chain([types.join(", ")]));
        add_prefixes(table, &prefix.prefixes, depth + 1, report);
    }
    if !shown.is_empty() && !rest.is_empty() {
        let rest_bytes = rest.iter().map(|prefix| prefix.amount.bytes).fold(0, u64::saturating_add);
        table.row([format!("{indent}({} more)", rest.len()), bytes(rest_bytes)]);
    }
}

fn print_parts(title: &'static str, parts: &[NamedUsage], report: &MemoryReport) {
    let mut table = table(title, "", report);
    parts.iter().for_each(|part| table.row(cells(part.name.clone(), &part.amount, report)));
    print_line!("{table}");
}

fn print_largest(report: &MemoryReport) {
    let title = if report.is_exact { "largest keys" } else { "largest keys in the sample" };
    let columns =
        [(title, Left), ("memory", Right), ("type", Left), ("expires", Left), ("db", Right), ("where", Left)];
    let mut table = Table::new(&columns);
    for key in report.largest_keys.iter().take(KEYS_MAX) {
        let name = shortened(&key.name);
        let expires = if key.has_expiry { "yes" } else { "no" };
        table.row([
            name,
            bytes(key.bytes),
            key.type_name.clone(),
            expires.into(),
            key.database.to_string(),
            key.source.clone(),
        ]);
    }
    print_line!("{table}");
}

fn print_compression(report: &MemoryReport) {
    let CompressionSavings { saved_bytes, possible_saving_bytes, possible_saving_with_all_bytes } =
        report.compression;
    if saved_bytes > 0 {
        print_line!("Compression saves {}. The sizes above are after compression.", bytes(saved_bytes));
    } else if possible_saving_with_all_bytes == Some(0) {
        print_line!("value-compression would not save any memory.");
    }
    let with_all = possible_saving_with_all_bytes.filter(|bytes| Some(*bytes) > possible_saving_bytes);
    for (setting, saving) in
        [("value-compression", possible_saving_bytes), ("value-compression all", with_all)]
    {
        if let Some(saving @ 1..) = saving {
            print_line!(
                "With {setting}, Balas would save about {}, or {} of the memory used by keys.",
                bytes(saving),
                percent(saving.min(report.total.bytes), report.total.bytes)
            );
        }
    }
}

fn shortened(name: &str) -> String {
    match name.char_indices().nth(NAME_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &name[..end]),
        None => name.to_owned(),
    }
}

fn ratio(part: u64, all: u64) -> f64 {
    part as f64 / all.max(1) as f64
}

fn percent(part: u64, all: u64) -> String {
    format!("{:.1}%", 100.0 * ratio(part, all))
}
