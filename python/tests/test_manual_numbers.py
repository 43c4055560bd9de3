"""The numbers in the manual are those of the code.

A claim is a passage of a page, in which `…` skips text within a line and braces stand for a number with its unit:

    {NAME}          a constant, in whichever file
    {NAME@OTHER}    the constant of that name in the file that also defines OTHER
    {some-setting}  the default in the table of settings, which is generated from the code
"""

from __future__ import annotations

import functools
import os
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]

CLAIMS = {
    "README.md": "registration may have {max-registration-size} and a request {max-message-size}",
    "docs/concepts.md": """
        at most {VOTER_COUNT_MAX} voters
        waits for up to {call-timeout}
    """,
    "docs/guides/backup-and-restore.md": "and keeps {snapshot-keep}",
    "docs/guides/certificates-and-keys.md": """
        last {LIFETIME@AUTHORITY_LIFETIME}…In the last {EXPIRY_NOTICE},
        an alarm {EXPIRY_NOTICE} before
    """,
    "docs/guides/change-a-cluster.md": """
        at most {VOTER_COUNT_MAX}
        see the node serve within {TIMEOUT@PROBE_INTERVAL}
        did not serve within {TIMEOUT@PROBE_INTERVAL}
    """,
    "docs/guides/dead-programs.md": """
        each daemon every {health-interval}
        at least {AUTOCLEAN_PERIOD_MIN}
        removed after {AUTOCLEAN_GRACE} without
    """,
    "docs/guides/tls.md": "last {LIFETIME@AUTHORITY_LIFETIME}",
    "docs/internals/guarantees.md": """
        up to {HOLD_MAX} late
        after waiting {CONFIRMATION_DURATION_MAX@DOUBT_DURATION}
    """,
    "docs/internals/replication.md": """
        may have {WINDOW@HEAD} numbers
        is {BASE@MARGIN} plus…at least {TIMEOUT_MIN@MARGIN}
        leader that is {FAR@STREAK_MIN} or more away in {STREAK_MIN} measurements
    """,
    "docs/reference/alerts.md": "expires within {EXPIRY_NOTICE}",
    "docs/reference/cluster.md": """
        after {TIMEOUT_MIN@MARGIN}, or later
        leader that is {FAR@STREAK_MIN} or more away
        renewing…within {LIFETIME@AUTHORITY_LIFETIME}
    """,
    "docs/reference/compatibility.md": """
        allows {max-connections} connections
        RSA with {RSA_BITS_MIN} to {RSA_BITS_MAX} bits
    """,
    "docs/reference/health-checks-and-leases.md": """
        no connection for {AUTOCLEAN_GRACE}
        or else {PROBE_TIMEOUT@AUTOCLEAN_GRACE}
        removed after {AUTOCLEAN_GUARD_PATIENCE}
    """,
    "docs/reference/hearthd.md": "directory of CAs | within {RELOAD_INTERVAL}",
    "docs/reference/http.md": """
        `?wait=SECONDS`, up to {WAIT_SECONDS_MAX}
        page size: {COUNT_DEFAULT} by default, up to {COUNT_MAX@COUNT_DEFAULT}
        their first {CURSOR_LEN_MAX}
        newest first; by default {HISTORY_COUNT_DEFAULT}
        up to {RECENT_COUNT_MAX} earlier
        Every {SILENCE_DURATION_MAX}, an idle
    """,
    "docs/reference/limits.md": """
        in a setting | {DURATION_MAX@AUTOCLEAN_PERIOD_MIN}
        name servers | {REGISTRY_COUNT_MAX}
        one registration | {max-registration-size}
        copy of the name | {INDEX_GROWTH_MAX}
        regular expression matches | {REMOVAL_LEN_MAX}
        removes in one call | {REMOVAL_LEN_MAX}
        length of a regular expression | {SOURCE_LEN_MAX}
        for the cluster | {call-timeout}
        leases in the cluster | {max-leases}
        count as one client | {max-leases-per-client}
        names of one lease | {NAME_COUNT_MAX@LINK_LEN}
        plus {LINK_LEN} bytes | {LINKS_LEN_MAX}
        has no majority | {GAP_MAX@EXPIRY_COUNT_MAX}
        and event streams of all remote clients together | {SUBSCRIPTION_COUNT_MAX}
        and event streams from one remote address | {SUBSCRIPTION_SHARE_MAX}
        one connection | {CONNECTION_STREAM_COUNT_MAX}
        the last {EVENT_COUNT_MIN}, if
        size of the history | {EVENT_LEN_MAX}; {EVENT_LEN_MAX_IN_MEMORY}
        number of names in one removal…| {SINGLE_COUNT_MAX}
        can be undone…| {REMOVED_COUNT_MAX}, with up to {REMOVED_LEN_MAX}
        restores or skips | {FOUND_COUNT_MAX}, with up to {FOUND_LEN_MAX}
        size of the entries in one removal…| {SINGLE_LEN_MAX}; {LEASED_LEN_MAX}
        `--reads linearizable` (the default) | {MAJORITY_WAIT_MAX}
        decompression | {max-message-size};…up to {MESSAGE_LEN_MAX@VALUE_COUNT_MAX}
        results of a batch | {BATCH_RESULT_LEN_MAX}
        serve connections…to {WORKER_COUNT_MAX}
        open connections | {max-connections}
        quarter of `--max-connections`, but at least {SHARE_COUNT_MIN}
        to a broadcast | {BROADCAST_REPLY_LEN_MAX}
        | event streams of all remote clients together | {STREAM_COUNT_MAX}
        | event streams from one remote address | {STREAM_SHARE_MAX}
        size of the headers | {HEADERS_LEN_MAX}
        may be idle | {HEAD_DURATION_MAX}
        send the body | {BODY_DURATION_MAX}
        of a page | about {LEN_MAX@COUNT_DEFAULT}
        examines for one page | {SCAN_COUNT_MAX}
        voters in the cluster | {VOTER_COUNT_MAX}
        heartbeat intervals to {ELECTION_TIMEOUT_MAX}
        `--heartbeat-interval` | at least {HEARTBEAT_INTERVAL_MIN}
        cluster name | {CLUSTER_NAME_LEN_MAX} bytes
        `--snapshot-every`, at least {SNAPSHOT_INTERVAL_MIN}
        checks | {health-interval};…, {HEALTH_INTERVAL_MIN} to {HEALTH_INTERVAL_MAX}
        daemons that are checked | {DAEMON_COUNT_MAX@OBJECT_COUNT_MAX}
        size of the audit log | {audit-log-size}
        in one file | {KEY_COUNT_MAX}
        token | at least {LEN_SAFE}
        Unix socket, on Linux | {LINUX_PATH_LEN_MAX} bytes
        certificate from `nsctl certs` | {LIFETIME@AUTHORITY_LIFETIME}
        leadership at a shutdown | {HAND_OVER_TIMEOUT}
        storage at a shutdown | {CLOSE_TIMEOUT}
        a client learns…| {_LEARNED_COUNT_MAX}
        each name server | {NAME_COUNT_MAX@DIAL_COUNT_MAX}
        addresses of objects | {DIAL_COUNT_MAX}
        for one call | {TIMEOUT@_CLIENT_COUNT_MAX}
        proxy`: connected clients | {_CLIENT_COUNT_MAX}
    """,
    "docs/reference/metrics.md": "the first {SERIES_COUNT_MAX} unhealthy",
    "docs/reference/nsctl.md": "`PYRO_COMMTIMEOUT`, or else {DEFAULT_TIMEOUT@ENDPOINT_TIMEOUT}",
    "docs/reference/platforms.md": "It may have {MACOS_PATH_LEN_MAX} bytes",
    "docs/reference/pyro-api.md": """
        usually holds {EVENT_COUNT_MIN} changes
        one removal covers more than {SINGLE_COUNT_MAX} names or {SINGLE_LEN_MAX}
        batch above {WAITING_LEN_MAX}
    """,
    "docs/reference/snapshots-and-recovery.md": """
        double from {GAP_MIN}
        an alarm for {ALARM_DURATION}
    """,
    "docs/reference/wrappers.md": """
        SIGTERM at {TERM_FRACTION} of `--ttl` and SIGKILL at {KILL_FRACTION}
        or {GRACE_MAX@TERM_FRACTION} if that is less
        a data directory | {NOTICE_TIMEOUT@PORT_TIMEOUT}; up to {STOP_TIMEOUT@PORT_TIMEOUT}
        the HTTP port | {DRAIN_TIMEOUT@PORT_TIMEOUT}
        a Unix socket | {PORT_TIMEOUT}
        After {HEAD_START@ANSWER_TIME} the proxy…last for {_SILENCE_AGE_MAX}…at least {ANSWER_TIME@HEAD_START}
        waits up to {_EXIT_DELAY_MAX} for it
        After {_LOSS_MAX@_LOST_COUNT_MIN} without a packet
    """,
    "docs/internals/performance.md": "at most {_RESTING_COUNT_MAX} workers…one call in {_RESERVE_PERIOD}",
    "node/README.md": """
        slow calls | {LINE_COUNT_MAX@CAUSE_COUNT}
        values in a request…| {VALUE_COUNT_MAX}
        works on at once…to {LONG_TURN_COUNT_MAX}
        matches at once…to {LONG_TURN_COUNT_MAX}
        decompress to more than {EXPANDED_FREE_LEN},…more than {FREE_VALUE_COUNT} values
        1 s for each {SLOWEST_CLIENT_RATE}
        of one address | {ASKER_RATE} per second
        DELETE requests | {CHANGE_COUNT_MAX@LARGE_BODY_COUNT_MAX}
        tags in one condition…| {TAG_COUNT_MAX@COUNT_DEFAULT}
        a new leader | {EXPIRY_FREE_MIN}
    """,
    "raft/README.md": "append for up to {HOLD_MAX}",
}

UNITS = {"ms": 0.001, "s": 1, "second": 1, "minute": 60, "day": 86_400, "KiB": 1 << 10, "MiB": 1 << 20, "%": 0.01}
NUMBER = rf"(\d+(?:,\d{{3}})*(?:\.\d+)?)(?: ({'|'.join(UNITS)})s?(?!\w))?"
DEFINITIONS = {
    ".rs": re.compile(r"^(?:pub(?:\(.*\))? )?const (\w+): \w+ =\s+([^;]+);", re.MULTILINE),
    ".py": re.compile(r"^([A-Z_]+) = (\d.*)", re.MULTILINE),
}


@functools.lru_cache(maxsize=None)
def sources():
    """Returns the constants of each source file of the product."""
    found = []
    for directory, children, names in os.walk(ROOT):
        children[:] = [name for name in children if not re.fullmatch(r"\..*|target|scripts|.*tests", name)]
        for path in (Path(directory, name) for name in names):
            if path.suffix in DEFINITIONS and not path.stem.endswith("_test"):
                found.append(dict(DEFINITIONS[path.suffix].findall(path.read_text("utf-8"))))
    return found


def evaluate(name, constants):
    """Returns the value of a constant; durations are in seconds."""
    text = constants[name].replace("Duration::from_secs", "").replace("Duration::from_millis", "0.001 * ")
    text = text.replace("NonZeroU32::new", "").replace(".unwrap()", "")
    text = re.sub(r"\b[A-Z][A-Z_]+\b", lambda other: str(evaluate(other[0], constants)), text)
    return eval(text.replace(".saturating_mul", " * "), {"__builtins__": {}})


def value_of(reference):
    if reference.islower():
        rows = (ROOT / "docs/reference/hearthd.md").read_text("utf-8").splitlines()
        (row,) = (row for row in rows if row.startswith(f"| `{reference}`"))
        return float(row.split("Default: ")[1].strip("` |"))
    names = reference.split("@")
    values = {evaluate(names[0], constants) for constants in sources() if set(names) <= set(constants)}
    assert len(values) == 1, f"{reference} is missing or ambiguous: {values}"
    return values.pop()


@pytest.mark.parametrize("page", CLAIMS)
def test_a_page_has_the_numbers_of_the_code(page):
    text = (ROOT / page).read_text("utf-8")
    for claim in map(str.strip, CLAIMS[page].strip().splitlines()):
        parts = re.split(r"\{(.*?)\}", claim)
        words = [re.escape(part).replace("…", ".*?").replace(r"\ ", r"\s+") for part in parts[::2]]
        found = re.search(NUMBER.join(words), text)
        assert found, f"{page} does not say: {claim}"
        for reference, number, unit in zip(parts[1::2], found.groups()[::2], found.groups()[1::2]):
            stated = float(number.replace(",", "")) * UNITS.get(unit, 1)
            assert stated == pytest.approx(value_of(reference)), f"{page} says '{found[0]}', unlike {reference}"
