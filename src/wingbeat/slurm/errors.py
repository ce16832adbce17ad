"""What Slurm's error messages mean for a request: repeat it, wait, or give up. Pure."""

from __future__ import annotations

import re


class SlurmError(Exception):
    """The message is Slurm's own."""


class Unreachable(SlurmError):
    """The controller did not answer. The request may still have taken effect."""


class Deferred(SlurmError):
    """Slurm has rejected the request for now."""


class AtLimit(Deferred):
    """Too many jobs are submitted. Fewer, or the same later, may be accepted."""


class AtUserLimit(AtLimit):
    """The limit counts only this user's jobs. Sites set it to 0 to close an account."""


class AgainstPolicy(AtLimit):
    """Slurm has not said which limit it is, so it may concern only jobs of this size."""


class Closed(Deferred):
    """The partition or the cluster accepts no job now, as during maintenance or at a rate limit."""


class Unavailable(Deferred):
    """Something that this job requests is unavailable now. Other jobs of its partition may be accepted."""


class ArrayTooLarge(SlurmError):
    pass


class Refused(SlurmError):
    """Waiting does not help this job."""


class Invalid(Refused):
    """An option is wrong, whatever the size of the job."""


_POLICY = "violates accounting/QOS policy"
_SUBMIT_LIMIT = re.compile(r"(Max|Grp)Submit")
_USER_LIMIT = re.compile(r"AssocMaxSubmitJobLimit|QOSMaxSubmitJobPerUserLimit")
_OTHER_LIMIT = re.compile(r"\b(QOS|Assoc)(Max|Min|Grp)")
_TABLE: tuple[tuple[type[SlurmError], str], ...] = (
    (ArrayTooLarge, r"invalid job array specification"),
    (
        Unreachable,
        r"timed out|unable to contact|connect(ion)? (failure|refused|reset|rejected|forced closed)|zero bytes|"
        r"standby mode|munge|authentication (error|credential|agent|public key)|communication|"
        r"unexpected (missing socket|message)|message (send|receive) failure|(insane|zero|received) (message )?length|"
        r"send entire message|header lengths|socket error|unable to process .* file descriptor|would block|"
        r"resolve_ctls|configuration source|could not establish|can't find an address|no route to host|"
        r"network is (down|unreachable)|transport endpoint|broken pipe|I/O error writing",
    ),
    (AtLimit, r"MaxJobCount|unable to create job record|temporarily (unable|unavailable)|too many (pending )?jobs"),
    (
        Closed,
        r"partition not available|partition in DOWN state|submissions disabled|rate limit exceeded|"
        r"connect to database|database connection|incompatible versions|(generating job|unpack) credential",
    ),
    (
        Unavailable,
        r"not (available|usable) (right )?now|currently (unavailable|not available)|node not available|"
        r"(nodes|ports) are (busy|in use)|reservation is in use|presently disabled|usage threshold|"
        r"waiting for burst buffer|still running|reboot already|locked by another sibling|slurm internal error|"
        r"powered up nodes|maintenance|try again|retry",
    ),
    (Invalid, r"invalid|unrecognized|ambiguous|requires an argument|not permitted|denied"),
)
"""The first match decides. The texts are those of `slurm_strerror`, and a few words that sites' filters use."""


def classify(errors: str) -> SlurmError:
    """What the failure of a command means. Only its last line decides, since a site's banner may contain any words.
    An unknown text is a refusal: sites' submit filters reject jobs in their own words."""
    message = summary(errors)
    last = next(reversed(_lines(errors)), "")
    if _SUBMIT_LIMIT.search(message):  # Slurm names the limit on a line of its own.
        return AtUserLimit(message) if _USER_LIMIT.search(message) else AtLimit(message)
    if _POLICY in last:
        return Refused(message) if _OTHER_LIMIT.search(message) else AgainstPolicy(message)
    return next((kind for kind, pattern in _TABLE if re.search(pattern, last, re.IGNORECASE)), Refused)(message)


def summary(errors: str) -> str:
    """The end of a command's error output, on one line."""
    return "; ".join(_lines(errors)[-6:])[-2000:]


def _lines(errors: str) -> list[str]:
    lines = (re.sub(r"^\w+: (error: )?", "", line.strip()) for line in errors.splitlines())
    return [line for line in lines if line and not re.match(r"Try .*--help", line)]
