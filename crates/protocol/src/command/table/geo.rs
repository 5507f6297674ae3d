//! Rows of the command table: geo.

use crate::command::spec::Flag::{DenyOom, ReadOnly, Write};
use crate::command::spec::{Argument, Category, Docs, Family, KeyFlag, KeySpec, Spec};
use crate::command::types::geo;

const POLYGON: Argument = Argument::block(
    "polygon",
    &[
        Argument::integer("num-vertices").token("BYPOLYGON"),
        Argument::block("vertices", &[Argument::double("longitude"), Argument::double("latitude")])
            .multiple(),
    ],
);

/// The rows.
pub(super) const ROWS: &[Spec] = &[
    Spec::new("geoadd", -5, Family::SortedSets, geo::geoadd)
        .flags(&[Write, DenyOom])
        .categories(&[Category::Geo])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Update])])
        .docs(
            &Docs::new(
                "Add one or more geospatial items in the geospatial index \
                 represented using a sorted set.",
                "3.2.0",
                "geo",
            )
            .complexity(
                "O(log(N)) for each item added, where N is the number of elements \
                 in the sorted set.",
            )
            .history(&[("6.2.0", "Added the `CH`, `NX` and `XX` options.")])
            .arguments(&[
                Argument::key("key", 0),
                Argument::one_of(
                    "condition",
                    &[Argument::flag("nx", "NX"), Argument::flag("xx", "XX")],
                )
                .since("6.2.0")
                .optional(),
                Argument::flag("change", "CH").since("6.2.0").optional(),
                Argument::block(
                    "longitude_latitude_member",
                    &[
                        Argument::double("longitude"),
                        Argument::double("latitude"),
                        Argument::string("member"),
                    ],
                )
                .multiple(),
            ]),
        ),
    Spec::new("geopos", -2, Family::SortedSets, geo::geopos)
        .flags(&[ReadOnly])
        .categories(&[Category::Geo])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Returns longitude and latitude of members of a geospatial index.",
                "3.2.0",
                "geo",
            )
            .complexity("O(N) where N is the number of members requested.")
            .arguments(&[Argument::key("key", 0), Argument::string("member").multiple()]),
        ),
    Spec::new("geodist", -4, Family::SortedSets, geo::geodist)
        .flags(&[ReadOnly])
        .categories(&[Category::Geo])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Returns the distance between two members of a geospatial index.",
                "3.2.0",
                "geo",
            )
            .complexity("O(log(N))")
            .arguments(&[
                Argument::key("key", 0),
                Argument::string("member1"),
                Argument::string("member2"),
                Argument::one_of(
                    "unit",
                    &[
                        Argument::flag("m", "M"),
                        Argument::flag("km", "KM"),
                        Argument::flag("ft", "FT"),
                        Argument::flag("mi", "MI"),
                    ],
                )
                .optional(),
            ]),
        ),
    Spec::new("geohash", -2, Family::SortedSets, geo::geohash)
        .flags(&[ReadOnly])
        .categories(&[Category::Geo])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Returns members of a geospatial index as standard geohash strings.",
                "3.2.0",
                "geo",
            )
            .complexity(
                "O(log(N)) for each member requested, where N is the number of \
                 elements in the sorted set.",
            )
            .arguments(&[Argument::key("key", 0), Argument::string("member").multiple()]),
        ),
    Spec::new("geosearch", -7, Family::SortedSets, geo::geosearch)
        .flags(&[ReadOnly])
        .categories(&[Category::Geo])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Query a sorted set representing a geospatial index to fetch \
                 members inside an area of a box or a circle.",
                "6.2.0",
                "geo",
            )
            .complexity(
                "O(N+log(M)) where N is the number of elements in the grid-aligned \
                 bounding box area around the shape provided as the filter and M is \
                 the number of items inside the shape",
            )
            .history(&[("7.0.0", "Added support for uppercase unit names.")])
            .arguments(&[
                Argument::key("key", 0),
                Argument::one_of(
                    "from",
                    &[
                        Argument::string("member").token("FROMMEMBER"),
                        Argument::block(
                            "longitude_latitude",
                            &[Argument::double("longitude"), Argument::double("latitude")],
                        )
                        .token("FROMLONLAT"),
                    ],
                )
                .optional(),
                Argument::one_of(
                    "by",
                    &[
                        Argument::block(
                            "circle",
                            &[
                                Argument::double("radius").token("BYRADIUS"),
                                Argument::one_of(
                                    "unit",
                                    &[
                                        Argument::flag("m", "M"),
                                        Argument::flag("km", "KM"),
                                        Argument::flag("ft", "FT"),
                                        Argument::flag("mi", "MI"),
                                    ],
                                ),
                            ],
                        ),
                        Argument::block(
                            "box",
                            &[
                                Argument::double("width").token("BYBOX"),
                                Argument::double("height"),
                                Argument::one_of(
                                    "unit",
                                    &[
                                        Argument::flag("m", "M"),
                                        Argument::flag("km", "KM"),
                                        Argument::flag("ft", "FT"),
                                        Argument::flag("mi", "MI"),
                                    ],
                                ),
                            ],
                        ),
                        POLYGON,
                    ],
                ),
                Argument::one_of(
                    "order",
                    &[Argument::flag("asc", "ASC"), Argument::flag("desc", "DESC")],
                )
                .optional(),
                Argument::block(
                    "count",
                    &[
                        Argument::integer("count").token("COUNT"),
                        Argument::flag("any", "ANY").optional(),
                    ],
                )
                .optional(),
                Argument::flag("withcoord", "WITHCOORD").optional(),
                Argument::flag("withdist", "WITHDIST").optional(),
                Argument::flag("withhash", "WITHHASH").optional(),
            ]),
        ),
    Spec::new("geosearchstore", -8, Family::SortedSets, geo::geosearchstore)
        .flags(&[Write, DenyOom])
        .categories(&[Category::Geo])
        .keys(&[
            KeySpec::at(1, &[KeyFlag::Ow, KeyFlag::Update]),
            KeySpec::at(2, &[KeyFlag::Ro, KeyFlag::Access]),
        ])
        .docs(
            &Docs::new(
                "Query a sorted set representing a geospatial index to fetch \
                 members inside an area of a box or a circle, and store the result \
                 in another key.",
                "6.2.0",
                "geo",
            )
            .complexity(
                "O(N+log(M)) where N is the number of elements in the grid-aligned \
                 bounding box area around the shape provided as the filter and M is \
                 the number of items inside the shape",
            )
            .history(&[("7.0.0", "Added support for uppercase unit names.")])
            .arguments(&[
                Argument::key("destination", 0),
                Argument::key("source", 1),
                Argument::one_of(
                    "from",
                    &[
                        Argument::string("member").token("FROMMEMBER"),
                        Argument::block(
                            "longitude_latitude",
                            &[Argument::double("longitude"), Argument::double("latitude")],
                        )
                        .token("FROMLONLAT"),
                    ],
                )
                .optional(),
                Argument::one_of(
                    "by",
                    &[
                        Argument::block(
                            "circle",
                            &[
                                Argument::double("radius").token("BYRADIUS"),
                                Argument::one_of(
                                    "unit",
                                    &[
                                        Argument::flag("m", "M"),
                                        Argument::flag("km", "KM"),
                                        Argument::flag("ft", "FT"),
                                        Argument::flag("mi", "MI"),
                                    ],
                                ),
                            ],
                        ),
                        Argument::block(
                            "box",
                            &[
                                Argument::double("width").token("BYBOX"),
                                Argument::double("height"),
                                Argument::one_of(
                                    "unit",
                                    &[
                                        Argument::flag("m", "M"),
                                        Argument::flag("km", "KM"),
                                        Argument::flag("ft", "FT"),
                                        Argument::flag("mi", "MI"),
                                    ],
                                ),
                            ],
                        ),
                        POLYGON,
                    ],
                ),
                Argument::one_of(
                    "order",
                    &[Argument::flag("asc", "ASC"), Argument::flag("desc", "DESC")],
                )
                .optional(),
                Argument::block(
                    "count",
                    &[
                        Argument::integer("count").token("COUNT"),
                        Argument::flag("any", "ANY").optional(),
                    ],
                )
                .optional(),
                Argument::flag("storedist", "STOREDIST").optional(),
            ]),
        ),
    Spec::new("georadius", -6, Family::SortedSets, geo::georadius)
        .flags(&[Write, DenyOom])
        .categories(&[Category::Geo])
        .keys(&[
            KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access]),
            KeySpec::behind("STORE", 6, &[KeyFlag::Ow, KeyFlag::Update]),
            KeySpec::behind("STOREDIST", 6, &[KeyFlag::Ow, KeyFlag::Update]),
        ])
        .docs(
            &Docs::new(
                "Query a sorted set representing a geospatial index to fetch \
                 members matching a given maximum distance from a point.",
                "3.2.0",
                "geo",
            )
            .complexity(
                "O(N+log(M)) where N is the number of elements inside the bounding \
                 box of the circular area delimited by center and radius and M is \
                 the number of items inside the index.",
            )
            .deprecated("6.2.0", "`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` argument")
            .history(&[
                ("6.2.0", "Added the `ANY` option for `COUNT`."),
                ("7.0.0", "Added support for uppercase unit names."),
            ])
            .arguments(&[
                Argument::key("key", 0),
                Argument::double("longitude"),
                Argument::double("latitude"),
                Argument::double("radius"),
                Argument::one_of(
                    "unit",
                    &[
                        Argument::flag("m", "M"),
                        Argument::flag("km", "KM"),
                        Argument::flag("ft", "FT"),
                        Argument::flag("mi", "MI"),
                    ],
                ),
                Argument::flag("withcoord", "WITHCOORD").optional(),
                Argument::flag("withdist", "WITHDIST").optional(),
                Argument::flag("withhash", "WITHHASH").optional(),
                Argument::block(
                    "count",
                    &[
                        Argument::integer("count").token("COUNT"),
                        Argument::flag("any", "ANY").since("6.2.0").optional(),
                    ],
                )
                .optional(),
                Argument::one_of(
                    "order",
                    &[Argument::flag("asc", "ASC"), Argument::flag("desc", "DESC")],
                )
                .optional(),
                Argument::key("key", 1).token("STORE").optional(),
                Argument::key("key", 2).token("STOREDIST").optional(),
            ]),
        ),
    Spec::new("georadiusbymember", -5, Family::SortedSets, geo::georadiusbymember)
        .flags(&[Write, DenyOom])
        .categories(&[Category::Geo])
        .keys(&[
            KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access]),
            KeySpec::behind("STORE", 5, &[KeyFlag::Ow, KeyFlag::Update]),
            KeySpec::behind("STOREDIST", 5, &[KeyFlag::Ow, KeyFlag::Update]),
        ])
        .docs(
            &Docs::new(
                "Query a sorted set representing a geospatial index to fetch \
                 members matching a given maximum distance from a member.",
                "3.2.0",
                "geo",
            )
            .complexity(
                "O(N+log(M)) where N is the number of elements inside the bounding \
                 box of the circular area delimited by center and radius and M is \
                 the number of items inside the index.",
            )
            .deprecated(
                "6.2.0",
                "`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` and \
                 `FROMMEMBER` arguments",
            )
            .history(&[("7.0.0", "Added support for uppercase unit names.")])
            .arguments(&[
                Argument::key("key", 0),
                Argument::string("member"),
                Argument::double("radius"),
                Argument::one_of(
                    "unit",
                    &[
                        Argument::flag("m", "M"),
                        Argument::flag("km", "KM"),
                        Argument::flag("ft", "FT"),
                        Argument::flag("mi", "MI"),
                    ],
                ),
                Argument::flag("withcoord", "WITHCOORD").optional(),
                Argument::flag("withdist", "WITHDIST").optional(),
                Argument::flag("withhash", "WITHHASH").optional(),
                Argument::block(
                    "count",
                    &[
                        Argument::integer("count").token("COUNT"),
                        Argument::flag("any", "ANY").optional(),
                    ],
                )
                .optional(),
                Argument::one_of(
                    "order",
                    &[Argument::flag("asc", "ASC"), Argument::flag("desc", "DESC")],
                )
                .optional(),
                Argument::key("key", 1).token("STORE").optional(),
                Argument::key("key", 2).token("STOREDIST").optional(),
            ]),
        ),
    Spec::new("georadius_ro", -6, Family::SortedSets, geo::georadius_ro)
        .flags(&[ReadOnly])
        .categories(&[Category::Geo])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("A read-only variant for GEORADIUS.", "3.2.10", "geo")
                .complexity(
                    "O(N+log(M)) where N is the number of elements inside the bounding \
                 box of the circular area delimited by center and radius and M is \
                 the number of items inside the index.",
                )
                .deprecated("6.2.0", "`GEOSEARCH` with the `BYRADIUS` argument")
                .history(&[("6.2.0", "Added the `ANY` option for `COUNT`.")])
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::double("longitude"),
                    Argument::double("latitude"),
                    Argument::double("radius"),
                    Argument::one_of(
                        "unit",
                        &[
                            Argument::flag("m", "M"),
                            Argument::flag("km", "KM"),
                            Argument::flag("ft", "FT"),
                            Argument::flag("mi", "MI"),
                        ],
                    ),
                    Argument::flag("withcoord", "WITHCOORD").optional(),
                    Argument::flag("withdist", "WITHDIST").optional(),
                    Argument::flag("withhash", "WITHHASH").optional(),
                    Argument::block(
                        "count",
                        &[
                            Argument::integer("count").token("COUNT"),
                            Argument::flag("any", "ANY").since("6.2.0").optional(),
                        ],
                    )
                    .optional(),
                    Argument::one_of(
                        "order",
                        &[Argument::flag("asc", "ASC"), Argument::flag("desc", "DESC")],
                    )
                    .optional(),
                ]),
        ),
    Spec::new("georadiusbymember_ro", -5, Family::SortedSets, geo::georadiusbymember_ro)
        .flags(&[ReadOnly])
        .categories(&[Category::Geo])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("A read-only variant for GEORADIUSBYMEMBER.", "3.2.10", "geo")
                .complexity(
                    "O(N+log(M)) where N is the number of elements inside the bounding \
                 box of the circular area delimited by center and radius and M is \
                 the number of items inside the index.",
                )
                .deprecated("6.2.0", "`GEOSEARCH` with the `BYRADIUS` and `FROMMEMBER` arguments")
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::string("member"),
                    Argument::double("radius"),
                    Argument::one_of(
                        "unit",
                        &[
                            Argument::flag("m", "M"),
                            Argument::flag("km", "KM"),
                            Argument::flag("ft", "FT"),
                            Argument::flag("mi", "MI"),
                        ],
                    ),
                    Argument::flag("withcoord", "WITHCOORD").optional(),
                    Argument::flag("withdist", "WITHDIST").optional(),
                    Argument::flag("withhash", "WITHHASH").optional(),
                    Argument::block(
                        "count",
                        &[
                            Argument::integer("count").token("COUNT"),
                            Argument::flag("any", "ANY").optional(),
                        ],
                    )
                    .optional(),
                    Argument::one_of(
                        "order",
                        &[Argument::flag("asc", "ASC"), Argument::flag("desc", "DESC")],
                    )
                    .optional(),
                ]),
        ),
];
