/** How calls fail. */

/** A call that failed. `code` is the name of a gRPC status code, such as `INVALID_ARGUMENT`. */
export class PeatError extends Error {
  readonly code: string;

  constructor(code: string, message: string, cause?: unknown) {
    super(message, { cause });
    this.name = new.target.name;
    this.code = code;
  }
}

/** There is no such document or file. */
export class NotFound extends PeatError {}

/** The condition of a write does not hold: read the document again. */
export class Aborted extends PeatError {}

/** The node did not answer in time, or the connection broke. */
export class Unavailable extends PeatError {}

/** Some edits of a batch failed. `results` has the version or the error of each; `code` is the first error's. */
export class BatchError extends PeatError {
  constructor(
    code: string,
    message: string,
    readonly results: (string | PeatError)[],
  ) {
    super(code, message);
  }
}

/** The error for one that the node has sent. */
export function failure({ code = "UNKNOWN", message = "" }: { code?: string; message?: string }): PeatError {
  const classes: Record<string, typeof PeatError> = {
    NOT_FOUND: NotFound,
    ABORTED: Aborted,
    UNAVAILABLE: Unavailable,
    DEADLINE_EXCEEDED: Unavailable,
  };
  return new (classes[code.toUpperCase()] ?? PeatError)(code.toUpperCase(), message);
}

export function invalid(message: string, cause?: unknown): PeatError {
  return new PeatError("INVALID_ARGUMENT", message, cause);
}

/** Refuses what the compiler would refuse, for callers in JavaScript: a misspelt condition must not be dropped. */
export function checkOptions(options: object, known: string[]): void {
  const unknown = Object.keys(options).find((name) => !known.includes(name));
  if (unknown !== undefined) throw invalid(`${unknown} is not one of the options ${known.join(", ")}`);
}
