"""The exceptions of the client, and the checks of its arguments."""

from collections.abc import Mapping, Sequence


class MusterError(Exception):
    """A failed call. `code` is Connect's, such as "not_found", or the reason of a refused job, such as "PARTITION_UNKNOWN"."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(code, message)
        self.code = code
        self.message = message

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"


class NotFound(MusterError):
    """The job or role does not exist, or is hidden from this user."""


class PermissionDenied(MusterError):
    """The token is not accepted, or its user may not do this."""


class TooLarge(MusterError):
    """A script, an environment or a whole request exceeds its limit."""


class Unavailable(MusterError):
    """No controller has answered in time. A change may have been made: repeat it with the same key."""


class JobBlocked(MusterError):
    """A job that this one depends on has failed."""


class JobFailed(MusterError):
    """The job has ended in another state than COMPLETED."""


class RoleFailed(MusterError):
    """A role cannot become ready any more, or its update was given up."""


_CODES: Mapping[type[MusterError], Sequence[str]] = {
    NotFound: ("not_found", "JOB_UNKNOWN", "ROLE_UNKNOWN"),
    PermissionDenied: ("permission_denied", "unauthenticated", "PERMISSION_DENIED", "NOT_OWNER", "NOT_ALLOWED"),
    TooLarge: ("TOO_LARGE",),
    Unavailable: ("unavailable", "deadline_exceeded", "resource_exhausted"),
}


def error_for(code: str, message: str) -> MusterError:
    return next((kind for kind, codes in _CODES.items() if code in codes), MusterError)(code, message)


def check_type(name: str, value: object, *kinds: type) -> None:
    is_misplaced_bool = isinstance(value, bool) and bool not in kinds
    if is_misplaced_bool or not isinstance(value, kinds):
        wanted = " or ".join("None" if kind is type(None) else kind.__name__ for kind in kinds)
        raise TypeError(f"{name} must be {wanted}, not {type(value).__name__}")


def check_items(name: str, items: object, kind: type) -> None:
    if isinstance(items, str | bytes) or not isinstance(items, Sequence):
        raise TypeError(f"{name} must be a list of {kind.__name__}, not {type(items).__name__}")
    for index, item in enumerate(items):
        check_type(f"{name}[{index}]", item, kind)


def check_values(name: str, mapping: object, *kinds: type) -> None:
    """Accepts None, or a mapping from names to some types."""
    check_type(name, mapping, Mapping, type(None))
    for key, value in mapping.items() if isinstance(mapping, Mapping) else ():
        check_type(f"the name {key!r} in {name}", key, str)
        check_type(f"{name}[{key!r}]", value, *kinds)


def check_json(name: str, value: object) -> None:
    if isinstance(value, Mapping):
        for key, item in value.items():
            check_json(f"{name}[{key!r}]", item)
    elif isinstance(value, list | tuple):
        for index, item in enumerate(value):
            check_json(f"{name}[{index}]", item)
    else:
        check_type(name, value, str, int, float, bool, dict, list, type(None))
