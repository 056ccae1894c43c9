//! Keyspace notifications.

use crate::Dataset;
use config::EventClasses;
use session::PubSubDelivery;

impl Dataset {
    /// Adds a notification for the event's subscribers to `deliveries`, if `class` is enabled in `wanted`
    /// (`notify-keyspace-events`).
    #[inline]
    pub fn notify(
        &self,
        wanted: EventClasses,
        class: EventClasses,
        db: usize,
        event: &str,
        key: &[u8],
        deliveries: &mut Vec<PubSubDelivery>,
    ) {
        if wanted.intersects(class) && !self.pubsub.is_silent() {
            self.address_event(wanted, db, event, key, deliveries);
        }
    }

    #[cold]
    fn address_event(
        &self,
        wanted: EventClasses,
        db: usize,
        event: &str,
        key: &[u8],
        deliveries: &mut Vec<PubSubDelivery>,
    ) {
        if wanted.contains(EventClasses::KEYSPACE) {
            let channel = [format!("__keyspace@{db}__:").as_bytes(), key].concat();
            self.pubsub.address(false, &channel, event.as_bytes(), deliveries);
        }
        if wanted.contains(EventClasses::KEYEVENT) {
            let channel = format!("__keyevent@{db}__:{event}");
            self.pubsub.address(false, channel.as_bytes(), key, deliveries);
        }
    }

    /// Adds deliveries for the subkey notifications, which list the changed hash fields.
    ///
    /// Requires: [`EventClasses::names_fields`] is true for `wanted`.
    #[cold]
    pub(crate) fn notify_fields(
        &self,
        wanted: EventClasses,
        db: usize,
        event: &str,
        key: &[u8],
        fields: &[&[u8]],
        deliveries: &mut Vec<PubSubDelivery>,
    ) {
        let with_len = |text: &[u8]| [format!("{}:", text.len()).as_bytes(), text].concat();
        let list = fields.iter().map(|field| with_len(field)).collect::<Vec<_>>().join(&b',');
        let event = event.as_bytes();
        let mut send = |kind: &str, name: &[&[u8]], message: &[&[u8]]| {
            let channel = [format!("__{kind}@{db}__:").into_bytes(), name.concat()].concat();
            self.pubsub.address(false, &channel, &message.concat(), deliveries);
        };
        if wanted.contains(EventClasses::SUBKEYSPACE) {
            send("subkeyspace", &[key], &[event, b"|", &list]);
        }
        if wanted.contains(EventClasses::SUBKEYEVENT) {
            send("subkeyevent", &[event], &[&with_len(key), b"|", &list]);
        }
        // Skip keys that contain a line feed, because the channel name uses one to separate the key from the field.
        if wanted.contains(EventClasses::SUBKEYSPACE_ITEM) && !key.contains(&b'\n') {
            for field in fields {
                send("subkeyspaceitem", &[key, b"\n", field], &[event]);
            }
        }
        if wanted.contains(EventClasses::SUBKEYSPACE_EVENT) {
            send("subkeyspaceevent", &[event, b"|", key], &[&list]);
        }
    }

    /// Publishes a message to the subscribers on this node. Intended for threads that do not serve clients.
    pub fn publish(&self, is_shard: bool, channel: &[u8], message: &[u8]) {
        self.mailboxes.address_and_deliver(|deliveries| {
            self.pubsub.address(is_shard, channel, message, deliveries);
        });
    }
}
