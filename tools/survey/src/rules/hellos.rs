//! Finds the nodes on which an application could publish a forged Sentinel hello message.

use crate::layout::by_text;
use crate::layout::sentinel::SentinelGroup;

const RISK: &str = "can pose as a Sentinel, and is then sent the Sentinels' password";

/// User-facing messages about who may publish on the Sentinels' hello channel.
pub struct ForgedHelloFindings {
    /// Users that can forge a message.
    pub warnings: Vec<String>,
    /// Servers on which only ACL rules prevent that.
    pub notes: Vec<String>,
}

impl ForgedHelloFindings {
    pub fn of(group: &SentinelGroup) -> ForgedHelloFindings {
        let servers =
            group.servers.iter().filter_map(|(address, answer)| Some((address, answer.as_ref().ok()?)));
        let sentinels = group.answers().map(|(address, answer)| (address, &answer.abilities.needs));
        let reports = servers.clone().map(|(address, sample)| (address, &sample.needs)).chain(sentinels);
        let warnings = reports.filter_map(|(address, needs)| {
            let users = needs.hello_publishers.as_ref().filter(|users| !users.is_empty())?.join("', '");
            let text = format!(
                "a client logged in as '{users}' may publish on __sentinel__:hello, so it {RISK}. Allow each user \
                 only its own channels (resetchannels &PATTERN)"
            );
            Some((text, address.clone()))
        });
        let notes = servers.filter(|(_, sample)| !sample.info.is_balas()).filter_map(|(address, sample)| {
            let state = match sample.needs.hello_publishers.as_deref() {
                Some([]) => "The current rules allow only users that may run SLAVEOF or REPLICAOF",
                Some(_) => return None,
                None => "The rules are not verified",
            };
            let text = format!(
                "on Redis and Valkey, only ACL rules protect __sentinel__:hello. A client that may publish there \
                 {RISK}. {state}"
            );
            Some((text, address.clone()))
        });
        let lines = |found| by_text(found).map(|(text, addresses)| format!("{addresses}: {text}")).collect();
        ForgedHelloFindings { warnings: lines(warnings.collect()), notes: lines(notes.collect()) }
    }
}
