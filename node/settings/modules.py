"""Declarations of the settings of Redis's modules that are built in: search, time series, and Bloom and cuckoo filters."""

from hashslot.node.settings.setting_types import AnySetting, Bool, Choice, Float, Int, Text
from hashslot.node.text.numbers import LLONG_MAX


class SearchSettings:
    """Settings for search."""

    search_default_dialect = Int(1, low=1, high=4)
    search_default_scorer = Choice("BM25STD", "BM25STD BM25 TFIDF TFIDF.DOCNORM DISMAX DOCSCORE")
    search_max_prefix_expansions = Int(2000, low=1, high=LLONG_MAX)
    search_ties_by_key = Bool(False)
    search_timeout = Int(10_000, high=LLONG_MAX)
    search_cursor_max_idle = Int(300_000, low=1, high=LLONG_MAX)
    search_index_cursor_limit = Int(128, high=LLONG_MAX)
    search_max_aggregate_results = Int(1 << 31, low=-1, high=LLONG_MAX)
    search_max_search_results = Int(1_000_000, low=-1, high=LLONG_MAX)
    search_min_prefix = Int(2, low=1, high=LLONG_MAX)
    search_on_timeout = Choice("fail", "fail return return-strict")
    search_on_oom = Choice("fail", "fail return ignore")
    search_ext_load = Text(immutable=True)
    search_max_aggregate_groups = Int(1_000_000, low=1)
    search_min_stem_len = Int(4, low=2)
    search_monitor_expiration = Bool(True)
    search_multi_text_slop = Int(100, immutable=True)
    search_numeric_compress = Bool(False, name="search-_numeric-compress", hidden=True)


class TimeSeriesSettings:
    """The default options of time series."""

    ts_chunk_size_bytes = Int(
        4096, low=48, high=1 << 20, check=lambda size: "argument must be a multiple of 8" if size % 8 else None
    )
    ts_compaction_policy = Text()
    ts_duplicate_policy = Choice("block", "block first last min max sum")
    ts_encoding = Choice("compressed", "compressed uncompressed")
    ts_ignore_max_time_diff = Int(0, high=LLONG_MAX)
    ts_ignore_max_val_diff = Float(0.0)
    ts_retention_policy = Int(0, high=LLONG_MAX)


class FilterSettings:
    """The default options of Bloom and cuckoo filters."""

    bf_error_rate = Float(0.01, check=lambda rate: None if 0 < rate < 1 else "argument must be above 0 and below 1")
    bf_expansion_factor = Int(2, high=32768)
    bf_initial_size = Int(100, low=1, high=1 << 30)
    cf_bucket_size = Int(2, low=1, high=255)
    cf_expansion_factor = Int(1, high=32768)
    cf_initial_size = Int(1024, low=2, high=1 << 30)
    cf_max_expansions = Int(32, low=1, high=65536)
    cf_max_iterations = Int(20, low=1, high=65535)

    @property
    def has_filter_settings(self) -> bool:
        """Whether any Bloom or cuckoo filter setting differs from its default. The native engine then creates no filters."""
        return any(getattr(self, setting.attribute) != setting.default for setting in FILTER_SETTINGS)


FILTER_SETTINGS = [member for member in vars(FilterSettings).values() if isinstance(member, Int | Float)]

_TUNING_DEFAULTS: dict[str, int | str] = {
    # Threads and connections
    "search-workers": 0, "search-min-operation-workers": 4, "search-workers-priority-bias-threshold": 1,
    "search-threads": 20, "search-io-threads": 1, "search-conn-per-shard": 0, "search-cursor-reply-threshold": 1,
    "search-topology-validation-timeout": 30_000, "search-connect-timeout": 10_000, "search-_free-resource-on-thread": True,
    "search-_fallback-to-main-thread-when-block-client-unavailable": True, "search-_max-foreground-timeout-limit": 60_000,
    "ts-num-threads": 3, "ts-libmr-protocol": "INTERNAL", "ts-topology-events": True,
    # Background work
    "search-no-gc": False, "search-gc-scan-size": 100, "search-fork-gc-clean-threshold": 100,
    "search-fork-gc-retry-interval": 5, "search-fork-gc-run-interval": 30, "search-fork-gc-sleep-before-exit": 0,
    "search-bg-index-sleep-gap": 100, "search-bg-index-sleep-duration-us": 1, "search-indexer-yield-every-ops": 1000,
    "search-_bg-index-mem-pct-thr": 100, "search-_bg-index-oom-pause-time": 0, "search-partial-indexed-docs": False,
    "search-_min-trim-delay-ms": 2000, "search-_max-trim-delay-ms": 5000, "search-_trimming-state-check-delay-ms": 100,
    # Data structures
    "search-max-doctablesize": 1_000_000, "search-no-mem-pools": False, "search-raw-docid-encoding": False,
    "search-_numeric-ranges-parents": 0, "search-union-iterator-heap": 20, "search-vss-max-resize": 0,
    "search-_prioritize-intersect-union-children": False, "search-tiered-hnsw-buffer-limit": 1024,
    # Features that hashslot lacks
    "search-min-phonetic-term-len": 3, "search-friso-ini": "", "search-bm25std-tanh-factor": 4,
    "search-enable-unstable-features": False, "search-_print-profile-clock": True, "search-_info-on-zero-indexes": False,
    "search-_simulate-in-flex": False, "search-disk-buffer-percentage": 20, "search-disk-drop-read-cache": False,
    "search-disk-max-open-files": 1024, "search-disk-use-direct-reads": False,
}  # fmt: skip


def _declare_tuning_setting(name: str, default: int | str) -> AnySetting:
    """Return a hidden setting of the type of `default`. No code reads it, so it needs no class attribute."""
    setting: AnySetting
    if isinstance(default, bool):
        setting = Bool(default)
    else:
        setting = Text(default) if isinstance(default, str) else Int(default, low=-1, high=LLONG_MAX)
    setting.name, setting.attribute, setting.hidden = name, name, True
    return setting


TUNING_SETTINGS = [_declare_tuning_setting(name, default) for name, default in _TUNING_DEFAULTS.items()]
"""The settings for parts of Redis's modules that hashslot does not have."""
