//! Messages as each version of the protocol encodes them.

use cluster::database::Database;
use cluster::message::{Acked, Forward, ForwardedCaller, Message};
use cluster::record::{Epoch, Seq};

#[test]
fn acknowledgements_of_pinned_groups_keep_their_encoding() {
    let group = Database::STANDALONE.group().expect("a pinned database");
    let message = Message::Ack(vec![Acked { group, epoch: Epoch(2), seq: Seq(7) }]);
    let bytes = include_bytes!("../data/ack-6.bin");
    assert_eq!(message.to_bytes(), bytes);
    assert_eq!(Message::decode(bytes), Ok(message));
}

#[test]
fn messages_of_replication_channels_keep_their_encoding() {
    let samples: [(&[u8], _); 2] = [
        (include_bytes!("../data/attach-11.bin"), Message::Attach { token: 263 }),
        (include_bytes!("../data/ack-request-11.bin"), Message::AckRequest),
    ];
    for (bytes, message) in samples {
        assert_eq!(message.to_bytes(), bytes);
        assert_eq!(Message::decode(bytes), Ok(message));
    }
}

#[test]
fn forwarded_requests_keep_their_encoding() {
    let caller =
        ForwardedCaller { no_touch: true, database: 2, user: b"bob", ..Default::default() };
    let standalone = ForwardedCaller { database: 16, shown_as_zero: 16, ..Default::default() };
    let pinned = Some(Database::STANDALONE.groups().collect());
    let versions: [(&[u8], _, _); 3] = [
        (include_bytes!("../data/forward-4.bin"), ForwardedCaller::default(), None),
        (include_bytes!("../data/forward-5.bin"), caller, None),
        (include_bytes!("../data/forward-6.bin"), standalone, pinned),
    ];
    for (bytes, caller, groups) in versions {
        let message = Message::Forward(Forward {
            resp3: true,
            readonly: false,
            caller,
            groups,
            transaction: false,
            request: b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n",
        });
        assert_eq!(message.to_bytes(), bytes);
        assert_eq!(Message::decode(bytes), Ok(message));
    }
}
