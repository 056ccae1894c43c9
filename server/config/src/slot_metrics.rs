//! The value of `cluster-slot-stats-enabled`.

use crate::field::SettingType;
use crate::value::ParamValue;

bitflags::bitflags! {
    /// What CLUSTER SLOT-STATS shows besides the number of keys.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct SlotMetrics: u8 {
        const CPU = 1;
        const NET = 2;
        const MEM = 4;
    }
}

const WORDS: [(&str, SlotMetrics); 5] = [
    ("no", SlotMetrics::empty()),
    ("yes", SlotMetrics::all()),
    ("cpu", SlotMetrics::CPU),
    ("net", SlotMetrics::NET),
    ("mem", SlotMetrics::MEM),
];

impl SlotMetrics {
    /// Parses the directive's arguments, and returns the canonical text for CONFIG GET.
    pub(crate) fn parse(words: &[String], _old: &str) -> Result<String, String> {
        let metrics = SlotMetrics::named(&words.join(" "))
            .ok_or("argument(s) must be one of the following: no, yes, cpu, net, mem")?;
        if let Some((word, _)) = WORDS.iter().find(|(_, meaning)| *meaning == metrics) {
            return Ok((*word).to_owned());
        }
        let parts = WORDS.iter().filter(|(_, part)| !part.is_empty() && metrics.contains(*part));
        Ok(parts.map(|(word, _)| *word).collect::<Vec<_>>().join(" "))
    }

    fn named(text: &str) -> Option<SlotMetrics> {
        let meaning = |word: &str| Some(WORDS.iter().find(|(name, _)| name.eq_ignore_ascii_case(word))?.1);
        text.split(' ').map(meaning).collect()
    }
}

impl SettingType for SlotMetrics {
    fn of(value: &ParamValue) -> SlotMetrics {
        SlotMetrics::named(value.text()).expect("checked by the parameter")
    }
}
