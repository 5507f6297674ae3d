//! The Sentinel clients of ioredis and node-redis. Both use RESP3.

use super::{Ports, available, check_replicates, fields, info, port, ports_of, run};
use testkit::Client;
use testkit::acl::ok;

fn connect(port: u16, library: &str) -> Client {
    let mut client = Client::connect(port);
    assert_eq!(fields(run(&mut client, "HELLO 3"))["proto"], "3");
    ok(&mut client, &format!("CLIENT SETINFO LIB-NAME {library}"));
    client
}

/// With `role: "slave"`. The library closes a connection on which INFO reports another role.
pub(super) fn ioredis_with_sentinel(ports: &Ports) {
    let replicas = ports_of(&available(&mut connect(ports.sentinels[0], "ioredis"), "slaves"));
    assert_eq!(replicas, ports.replicas);
    for port in replicas {
        let replica = &mut connect(port, "ioredis");
        let info = info(replica, "default");
        assert_eq!([&info["role"], &info["loading"]], ["slave", "0"]);
        check_replicates(&mut Client::connect(ports.master), replica, "k");
    }
}

/// With `replicaPoolSize: 1`.
pub(super) fn node_redis_with_sentinel(ports: &Ports) {
    let sentinel = &mut connect(ports.sentinels[0], "node-redis");
    let master = fields(run(sentinel, "SENTINEL MASTER mymaster"));
    assert_eq!(master["flags"], "master");
    master["config-epoch"].parse::<u64>().expect("a number");
    assert_eq!(port(&master["ip"], &master["port"]), ports.master);
    assert_eq!(ports_of(&available(sentinel, "REPLICAS")), ports.replicas);
}
