"""How calls fail."""

from collections.abc import Sequence


class Error(Exception):
    """A call that failed. `code` is the name of a gRPC status code, such as `INVALID_ARGUMENT`."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code
        self.message = message

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (self.code, self.message), vars(self)


class NotFound(Error):
    """There is no such document or file."""


class Aborted(Error):
    """The condition of a write does not hold: read the document again."""


class Unavailable(Error):
    """The node did not answer in time, or the connection broke."""


class InvalidValue(Error, TypeError, ValueError):
    """JSON cannot represent a value, or a document does not fit its type. The message names the field."""


class BatchError(Error):
    """Some edits of a batch failed. `results` has the version or the error of each; `code` is the first error's."""

    def __init__(self, code: str, message: str, results: Sequence[str | Error] = ()) -> None:
        super().__init__(code, message)
        self.results = results


def error(code: str, message: str = "") -> Error:
    """The error for a code that the node has sent."""
    classes = {"NOT_FOUND": NotFound, "ABORTED": Aborted, "UNAVAILABLE": Unavailable, "DEADLINE_EXCEEDED": Unavailable}
    return classes.get(code.upper(), Error)(code.upper(), message)
