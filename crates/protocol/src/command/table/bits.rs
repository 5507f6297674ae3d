//! Rows of the command table: bits.

use crate::command::spec::Flag::{DenyOom, Fast, ReadOnly, Write};
use crate::command::spec::{Argument, Category, Docs, Family, KeyFlag, KeySpec, Spec};
use crate::command::types::bits;

/// The rows.
pub(super) const ROWS: &[Spec] = &[
    Spec::new("setbit", 4, Family::StringOther, bits::setbit)
        .flags(&[Write, DenyOom])
        .categories(&[Category::Bitmap])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Update])])
        .docs(
            &Docs::new(
                "Sets or clears the bit at offset in the string value stored at \
                 key.",
                "2.2.0",
                "bitmap",
            )
            .complexity("O(1)")
            .arguments(&[
                Argument::key("key", 0),
                Argument::integer("offset"),
                Argument::integer("value"),
            ]),
        ),
    Spec::new("getbit", 3, Family::StringOther, bits::getbit)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::Bitmap])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Returns the bit value at offset in the string value stored at key.",
                "2.2.0",
                "bitmap",
            )
            .complexity("O(1)")
            .arguments(&[Argument::key("key", 0), Argument::integer("offset")]),
        ),
    Spec::new("bitcount", -2, Family::StringOther, bits::bitcount)
        .flags(&[ReadOnly])
        .categories(&[Category::Bitmap])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Count set bits in a string.", "2.6.0", "bitmap")
                .complexity("O(N)")
                .history(&[("7.0.0", "Added the `BYTE|BIT` option.")])
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::block(
                        "index",
                        &[
                            Argument::integer("start"),
                            Argument::integer("end"),
                            Argument::one_of(
                                "index_unit",
                                &[Argument::flag("byte", "BYTE"), Argument::flag("bit", "BIT")],
                            )
                            .since("7.0.0")
                            .optional(),
                        ],
                    )
                    .optional(),
                ]),
        ),
    Spec::new("bitpos", -3, Family::StringOther, bits::bitpos)
        .flags(&[ReadOnly])
        .categories(&[Category::Bitmap])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Find first bit set or clear in a string.", "2.8.7", "bitmap")
                .complexity("O(N)")
                .history(&[("7.0.0", "Added the `BYTE|BIT` option.")])
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::integer("bit"),
                    Argument::block(
                        "index",
                        &[
                            Argument::integer("start"),
                            Argument::block(
                                "end_index",
                                &[
                                    Argument::integer("end"),
                                    Argument::one_of(
                                        "index_unit",
                                        &[
                                            Argument::flag("byte", "BYTE"),
                                            Argument::flag("bit", "BIT"),
                                        ],
                                    )
                                    .since("7.0.0")
                                    .optional(),
                                ],
                            )
                            .optional(),
                        ],
                    )
                    .optional(),
                ]),
        ),
    Spec::new("bitop", -4, Family::StringOther, bits::bitop)
        .flags(&[Write, DenyOom])
        .categories(&[Category::Bitmap])
        .keys(&[
            KeySpec::at(2, &[KeyFlag::Ow, KeyFlag::Update]),
            KeySpec::at(3, &[KeyFlag::Ro, KeyFlag::Access]).to(-1, 1),
        ])
        .docs(
            &Docs::new("Perform bitwise operations between strings.", "2.6.0", "bitmap")
                .complexity("O(N)")
                .arguments(&[
                    Argument::one_of(
                        "operation",
                        &[
                            Argument::flag("and", "AND"),
                            Argument::flag("or", "OR"),
                            Argument::flag("xor", "XOR"),
                            Argument::flag("not", "NOT"),
                            Argument::flag("diff", "DIFF").since("8.2.0"),
                            Argument::flag("diff1", "DIFF1").since("8.2.0"),
                            Argument::flag("andor", "ANDOR").since("8.2.0"),
                            Argument::flag("one", "ONE").since("8.2.0"),
                        ],
                    ),
                    Argument::key("destkey", 0),
                    Argument::key("key", 1).multiple(),
                ]),
        ),
    Spec::new("bitfield", -2, Family::StringOther, bits::bitfield)
        .flags(&[Write, DenyOom])
        .categories(&[Category::Bitmap])
        .keys(&[KeySpec::at(
            1,
            &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Update, KeyFlag::VariableFlags],
        )
        .notes("This command allows both access and modification of the key")])
        .docs(
            &Docs::new(
                "Perform arbitrary bitfield integer operations on strings.",
                "3.2.0",
                "bitmap",
            )
            .complexity("O(1) for each subcommand specified")
            .arguments(&[
                Argument::key("key", 0),
                Argument::one_of(
                    "operation",
                    &[
                        Argument::block(
                            "encoding_offset",
                            &[Argument::string("encoding"), Argument::integer("offset")],
                        )
                        .token("GET"),
                        Argument::block(
                            "write",
                            &[
                                Argument::one_of(
                                    "wrap_sat_fail",
                                    &[
                                        Argument::flag("wrap", "WRAP"),
                                        Argument::flag("sat", "SAT"),
                                        Argument::flag("fail", "FAIL"),
                                    ],
                                )
                                .token("OVERFLOW")
                                .optional(),
                                Argument::one_of(
                                    "write_operation",
                                    &[
                                        Argument::block(
                                            "encoding_offset_value",
                                            &[
                                                Argument::string("encoding"),
                                                Argument::integer("offset"),
                                                Argument::integer("value"),
                                            ],
                                        )
                                        .token("SET"),
                                        Argument::block(
                                            "encoding_offset_increment",
                                            &[
                                                Argument::string("encoding"),
                                                Argument::integer("offset"),
                                                Argument::integer("increment"),
                                            ],
                                        )
                                        .token("INCRBY"),
                                    ],
                                ),
                            ],
                        ),
                    ],
                )
                .optional()
                .multiple(),
            ]),
        ),
    Spec::new("bitfield_ro", -2, Family::StringOther, bits::bitfield_ro)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::Bitmap])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Perform arbitrary bitfield integer operations on strings. \
                 Read-only variant of BITFIELD.",
                "6.0.0",
                "bitmap",
            )
            .complexity("O(1) for each subcommand specified")
            .arguments(&[
                Argument::key("key", 0),
                Argument::block(
                    "encoding_offset",
                    &[Argument::string("encoding"), Argument::integer("offset")],
                )
                .token("GET")
                .optional()
                .multiple()
                .multiple_token(),
            ]),
        ),
];
