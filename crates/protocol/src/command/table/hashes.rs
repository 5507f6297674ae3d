//! Rows of the command table: hashes.

use crate::command::spec::Flag::{DenyOom, Fast, ReadOnly, Write};
use crate::command::spec::{Argument, Category, Docs, Family, KeyFlag, KeySpec, Spec};
use crate::command::types::{field_expiry, hashes};

/// The rows.
pub(super) const ROWS: &[Spec] = &[
    Spec::new("hset", -4, Family::Hashes, hashes::hset)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Update])])
        .docs(
            &Docs::new("Set the string value of a hash field.", "2.0.0", "hash")
                .complexity(
                    "O(1) for each field/value pair added, so O(N) to add N field/value \
                 pairs when the command is called with multiple field/value pairs.",
                )
                .history(&[("4.0.0", "Accepts multiple `field` and `value` arguments.")])
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::block(
                        "field_value",
                        &[Argument::string("field"), Argument::string("value")],
                    )
                    .multiple(),
                ]),
        ),
    Spec::new("hmset", -4, Family::Hashes, hashes::hmset)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Update])])
        .docs(
            &Docs::new("Set multiple hash fields to multiple values.", "2.0.0", "hash")
                .complexity("O(N) where N is the number of fields being set.")
                .deprecated("4.0.0", "`HSET` with multiple field-value pairs")
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::block(
                        "field_value",
                        &[Argument::string("field"), Argument::string("value")],
                    )
                    .multiple(),
                ]),
        ),
    Spec::new("hsetnx", 4, Family::Hashes, hashes::hsetnx)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Insert])])
        .docs(
            &Docs::new(
                "Set the value of a hash field, only if the field does not exist.",
                "2.0.0",
                "hash",
            )
            .complexity("O(1)")
            .arguments(&[
                Argument::key("key", 0),
                Argument::string("field"),
                Argument::string("value"),
            ]),
        ),
    Spec::new("hget", 3, Family::Hashes, hashes::hget)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Get the value of a hash field.", "2.0.0", "hash")
                .complexity("O(1)")
                .arguments(&[Argument::key("key", 0), Argument::string("field")]),
        ),
    Spec::new("hmget", -3, Family::Hashes, hashes::hmget)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Get the values of all the given hash fields.", "2.0.0", "hash")
                .complexity("O(N) where N is the number of fields being requested.")
                .arguments(&[Argument::key("key", 0), Argument::string("field").multiple()]),
        ),
    Spec::new("hgetall", 2, Family::Hashes, hashes::hgetall)
        .flags(&[ReadOnly])
        .categories(&[Category::Hash])
        .tips(&["nondeterministic_output_order"])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Get all the fields and values in a hash.", "2.0.0", "hash")
                .complexity("O(N) where N is the size of the hash.")
                .arguments(&[Argument::key("key", 0)]),
        ),
    Spec::new("hdel", -3, Family::Hashes, hashes::hdel)
        .flags(&[Write, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Delete])])
        .docs(
            &Docs::new("Delete one or more hash fields.", "2.0.0", "hash")
                .complexity("O(N) where N is the number of fields to be removed.")
                .history(&[("2.4.0", "Accepts multiple `field` arguments.")])
                .arguments(&[Argument::key("key", 0), Argument::string("field").multiple()]),
        ),
    Spec::new("hlen", 2, Family::Hashes, hashes::hlen)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro])])
        .docs(
            &Docs::new("Get the number of fields in a hash.", "2.0.0", "hash")
                .complexity("O(1)")
                .arguments(&[Argument::key("key", 0)]),
        ),
    Spec::new("hstrlen", 3, Family::Hashes, hashes::hstrlen)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro])])
        .docs(
            &Docs::new("Get the length of the value of a hash field.", "3.2.0", "hash")
                .complexity("O(1)")
                .arguments(&[Argument::key("key", 0), Argument::string("field")]),
        ),
    Spec::new("hexists", 3, Family::Hashes, hashes::hexists)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro])])
        .docs(
            &Docs::new("Determine if a hash field exists.", "2.0.0", "hash")
                .complexity("O(1)")
                .arguments(&[Argument::key("key", 0), Argument::string("field")]),
        ),
    Spec::new("hkeys", 2, Family::Hashes, hashes::hkeys)
        .flags(&[ReadOnly])
        .categories(&[Category::Hash])
        .tips(&["nondeterministic_output_order"])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Get all the fields in a hash.", "2.0.0", "hash")
                .complexity("O(N) where N is the size of the hash.")
                .arguments(&[Argument::key("key", 0)]),
        ),
    Spec::new("hvals", 2, Family::Hashes, hashes::hvals)
        .flags(&[ReadOnly])
        .categories(&[Category::Hash])
        .tips(&["nondeterministic_output_order"])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Get all the values in a hash.", "2.0.0", "hash")
                .complexity("O(N) where N is the size of the hash.")
                .arguments(&[Argument::key("key", 0)]),
        ),
    Spec::new("hincrby", 4, Family::Hashes, hashes::hincrby)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Update])])
        .docs(
            &Docs::new(
                "Increment the integer value of a hash field by the given number.",
                "2.0.0",
                "hash",
            )
            .complexity("O(1)")
            .arguments(&[
                Argument::key("key", 0),
                Argument::string("field"),
                Argument::integer("increment"),
            ]),
        ),
    Spec::new("hincrbyfloat", 4, Family::Hashes, hashes::hincrbyfloat)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Update])])
        .docs(
            &Docs::new(
                "Increment the float value of a hash field by the given amount.",
                "2.6.0",
                "hash",
            )
            .complexity("O(1)")
            .arguments(&[
                Argument::key("key", 0),
                Argument::string("field"),
                Argument::double("increment"),
            ]),
        ),
    Spec::new("hrandfield", -2, Family::Hashes, hashes::hrandfield)
        .flags(&[ReadOnly])
        .categories(&[Category::Hash])
        .tips(&["nondeterministic_output"])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Get one or multiple random fields from a hash.", "6.2.0", "hash")
                .complexity("O(N) where N is the number of fields returned")
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::block(
                        "options",
                        &[
                            Argument::integer("count"),
                            Argument::flag("withvalues", "WITHVALUES").optional(),
                        ],
                    )
                    .optional(),
                ]),
        ),
    Spec::new("hscan", -3, Family::Hashes, hashes::hscan)
        .flags(&[ReadOnly])
        .categories(&[Category::Hash])
        .tips(&["nondeterministic_output"])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Incrementally iterate hash fields and associated values.", "2.8.0", "hash")
                .complexity(
                    "O(1) for every call. O(N) for a complete iteration, including \
                 enough command calls for the cursor to return back to 0. N is the \
                 number of elements inside the collection..",
                )
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::integer("cursor"),
                    Argument::pattern("pattern").token("MATCH").optional(),
                    Argument::integer("count").token("COUNT").optional(),
                    Argument::flag("novalues", "NOVALUES").since("7.4.0").optional(),
                ]),
        ),
    Spec::new("hexpire", -6, Family::Hashes, field_expiry::hexpire)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Update])])
        .docs(
            &Docs::new("Sets the expiration time of hash fields in seconds.", "7.4.0", "hash")
                .complexity("O(N) where N is the number of specified fields.")
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::integer("seconds"),
                    Argument::one_of(
                        "condition",
                        &[
                            Argument::flag("nx", "NX"),
                            Argument::flag("xx", "XX"),
                            Argument::flag("gt", "GT"),
                            Argument::flag("lt", "LT"),
                        ],
                    )
                    .optional(),
                    Argument::block(
                        "fields",
                        &[Argument::integer("numfields"), Argument::string("field").multiple()],
                    )
                    .token("FIELDS"),
                ]),
        ),
    Spec::new("hpexpire", -6, Family::Hashes, field_expiry::hpexpire)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Update])])
        .docs(
            &Docs::new("Sets the expiration time of hash fields in milliseconds.", "7.4.0", "hash")
                .complexity("O(N) where N is the number of specified fields.")
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::integer("milliseconds"),
                    Argument::one_of(
                        "condition",
                        &[
                            Argument::flag("nx", "NX"),
                            Argument::flag("xx", "XX"),
                            Argument::flag("gt", "GT"),
                            Argument::flag("lt", "LT"),
                        ],
                    )
                    .optional(),
                    Argument::block(
                        "fields",
                        &[Argument::integer("numfields"), Argument::string("field").multiple()],
                    )
                    .token("FIELDS"),
                ]),
        ),
    Spec::new("hexpireat", -6, Family::Hashes, field_expiry::hexpireat)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Update])])
        .docs(
            &Docs::new("Sets the expiration time of hash fields to a Unix time.", "7.4.0", "hash")
                .complexity("O(N) where N is the number of specified fields.")
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::unix_time("unix-time-seconds"),
                    Argument::one_of(
                        "condition",
                        &[
                            Argument::flag("nx", "NX"),
                            Argument::flag("xx", "XX"),
                            Argument::flag("gt", "GT"),
                            Argument::flag("lt", "LT"),
                        ],
                    )
                    .optional(),
                    Argument::block(
                        "fields",
                        &[Argument::integer("numfields"), Argument::string("field").multiple()],
                    )
                    .token("FIELDS"),
                ]),
        ),
    Spec::new("hpexpireat", -6, Family::Hashes, field_expiry::hpexpireat)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Update])])
        .docs(
            &Docs::new(
                "Sets the expiration time of hash fields to a Unix time in milliseconds.",
                "7.4.0",
                "hash",
            )
            .complexity("O(N) where N is the number of specified fields.")
            .arguments(&[
                Argument::key("key", 0),
                Argument::unix_time("unix-time-milliseconds"),
                Argument::one_of(
                    "condition",
                    &[
                        Argument::flag("nx", "NX"),
                        Argument::flag("xx", "XX"),
                        Argument::flag("gt", "GT"),
                        Argument::flag("lt", "LT"),
                    ],
                )
                .optional(),
                Argument::block(
                    "fields",
                    &[Argument::integer("numfields"), Argument::string("field").multiple()],
                )
                .token("FIELDS"),
            ]),
        ),
    Spec::new("httl", -5, Family::Hashes, field_expiry::httl)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Returns the seconds until hash fields expire.", "7.4.0", "hash")
                .complexity("O(N) where N is the number of specified fields.")
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::block(
                        "fields",
                        &[Argument::integer("numfields"), Argument::string("field").multiple()],
                    )
                    .token("FIELDS"),
                ]),
        ),
    Spec::new("hpttl", -5, Family::Hashes, field_expiry::hpttl)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Returns the milliseconds until hash fields expire.", "7.4.0", "hash")
                .complexity("O(N) where N is the number of specified fields.")
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::block(
                        "fields",
                        &[Argument::integer("numfields"), Argument::string("field").multiple()],
                    )
                    .token("FIELDS"),
                ]),
        ),
    Spec::new("hexpiretime", -5, Family::Hashes, field_expiry::hexpiretime)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Returns the expiration time of hash fields as a Unix time.",
                "7.4.0",
                "hash",
            )
            .complexity("O(N) where N is the number of specified fields.")
            .arguments(&[
                Argument::key("key", 0),
                Argument::block(
                    "fields",
                    &[Argument::integer("numfields"), Argument::string("field").multiple()],
                )
                .token("FIELDS"),
            ]),
        ),
    Spec::new("hpexpiretime", -5, Family::Hashes, field_expiry::hpexpiretime)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Returns the expiration time of hash fields as a Unix time in milliseconds.",
                "7.4.0",
                "hash",
            )
            .complexity("O(N) where N is the number of specified fields.")
            .arguments(&[
                Argument::key("key", 0),
                Argument::block(
                    "fields",
                    &[Argument::integer("numfields"), Argument::string("field").multiple()],
                )
                .token("FIELDS"),
            ]),
        ),
    Spec::new("hpersist", -5, Family::Hashes, field_expiry::hpersist)
        .flags(&[Write, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Update])])
        .docs(
            &Docs::new("Removes the expiration time of hash fields.", "7.4.0", "hash")
                .complexity("O(N) where N is the number of specified fields.")
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::block(
                        "fields",
                        &[Argument::integer("numfields"), Argument::string("field").multiple()],
                    )
                    .token("FIELDS"),
                ]),
        ),
    Spec::new("hgetdel", -5, Family::Hashes, field_expiry::hgetdel)
        .flags(&[Write, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete])])
        .docs(
            &Docs::new("Returns the values of hash fields and deletes them.", "8.0.0", "hash")
                .complexity("O(N) where N is the number of specified fields.")
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::block(
                        "fields",
                        &[Argument::integer("numfields"), Argument::string("field").multiple()],
                    )
                    .token("FIELDS"),
                ]),
        ),
    Spec::new("hgetex", -5, Family::Hashes, field_expiry::hgetex)
        .flags(&[Write, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Update])])
        .docs(
            &Docs::new(
                "Returns the values of hash fields and sets their expiration time.",
                "8.0.0",
                "hash",
            )
            .complexity("O(N) where N is the number of specified fields.")
            .arguments(&[
                Argument::key("key", 0),
                Argument::one_of(
                    "expiration",
                    &[
                        Argument::integer("seconds").token("EX"),
                        Argument::integer("milliseconds").token("PX"),
                        Argument::unix_time("unix-time-seconds").token("EXAT"),
                        Argument::unix_time("unix-time-milliseconds").token("PXAT"),
                        Argument::flag("persist", "PERSIST"),
                    ],
                )
                .optional(),
                Argument::block(
                    "fields",
                    &[Argument::integer("numfields"), Argument::string("field").multiple()],
                )
                .token("FIELDS"),
            ]),
        ),
    Spec::new("hsetex", -6, Family::Hashes, field_expiry::hsetex)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::Hash])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Update])])
        .docs(
            &Docs::new("Sets hash fields with their expiration time.", "8.0.0", "hash")
                .complexity("O(N) where N is the number of specified fields.")
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::one_of(
                        "key-condition",
                        &[Argument::flag("nx", "NX"), Argument::flag("xx", "XX")],
                    )
                    .optional(),
                    Argument::one_of(
                        "condition",
                        &[Argument::flag("fnx", "FNX"), Argument::flag("fxx", "FXX")],
                    )
                    .optional(),
                    Argument::one_of(
                        "expiration",
                        &[
                            Argument::integer("seconds").token("EX"),
                            Argument::integer("milliseconds").token("PX"),
                            Argument::unix_time("unix-time-seconds").token("EXAT"),
                            Argument::unix_time("unix-time-milliseconds").token("PXAT"),
                            Argument::flag("keepttl", "KEEPTTL"),
                        ],
                    )
                    .optional(),
                    Argument::block(
                        "fields",
                        &[
                            Argument::integer("numfields"),
                            Argument::block(
                                "data",
                                &[Argument::string("field"), Argument::string("value")],
                            )
                            .multiple(),
                        ],
                    )
                    .token("FIELDS"),
                ]),
        ),
];
