//! Forwarded requests as each version of the protocol encodes them.

use cluster::message::{Forward, ForwardedCaller, Message};

#[test]
fn forwarded_requests_keep_their_encoding() {
    let caller = ForwardedCaller { no_touch: true, database: 2, user: b"bob" };
    let versions: [(&[u8], _); 2] = [
        (include_bytes!("../data/forward-4.bin"), ForwardedCaller::default()),
        (include_bytes!("../data/forward-5.bin"), caller),
    ];
    for (bytes, caller) in versions {
        let message = Message::Forward(Forward {
            resp3: true,
            readonly: false,
            caller,
            groups: None,
            transaction: false,
            request: b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n",
        });
        assert_eq!(message.to_bytes(), bytes);
        assert_eq!(Message::decode(bytes), Ok(message));
    }
}
