// How calls fail, and which of them are repeated.

package peat

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	nodev1 "peat.mesh/clients/go/gen/peat/node/v1"
	sidecarv1 "peat.mesh/clients/go/gen/peat/sidecar/v1"
)

// defaultTimeout ends calls whose context has no deadline.
const defaultTimeout = 10 * time.Second

// Errors to compare with by errors.Is.
var (
	// ErrNotFound means that there is no such document or file.
	ErrNotFound = &Error{Code: connect.CodeNotFound}
	// ErrAborted means that the condition of a write does not hold: read the document again.
	ErrAborted = &Error{Code: connect.CodeAborted}
	// ErrUnavailable means that the node did not answer in time, or cannot write at the moment.
	ErrUnavailable = &Error{Code: connect.CodeUnavailable}

	errTimeout   = &Error{Code: connect.CodeDeadlineExceeded}
	errExhausted = &Error{Code: connect.CodeResourceExhausted}
)

// Error is a call that failed.
type Error struct {
	Code    connect.Code
	Message string
	cause   error
}

func (e *Error) Error() string { return e.Code.String() + ": " + e.Message }

func (e *Error) Unwrap() error { return e.cause }

// Is reports whether target is one of the errors of this package with the same code.
func (e *Error) Is(target error) bool {
	other, ok := target.(*Error)
	// An unmet write concern has this code too, but no cause.
	isLate := e.Code == connect.CodeDeadlineExceeded && e.cause != nil
	return ok && other.Message == "" && (other.Code == e.Code || other == ErrUnavailable && isLate)
}

// invalid is the error for an argument that cannot be used.
func invalid(format string, values ...any) error {
	cause := fmt.Errorf(format, values...)
	return &Error{Code: connect.CodeInvalidArgument, Message: cause.Error(), cause: cause}
}

func newError(ctx context.Context, err error) *Error {
	result := &Error{Code: connect.CodeOf(err), Message: err.Error(), cause: err}
	if cause, ok := errors.AsType[*connect.Error](err); ok {
		result.Message = cause.Message()
	}
	// connect-go takes a connection that was reset for a cancelled call.
	if result.Code == connect.CodeCanceled && ctx.Err() == nil {
		result.Code = connect.CodeUnavailable
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		result.Code = connect.CodeUnauthenticated
	}
	return result
}

// itemError is the error of one item of a call, nil if there is none.
func itemError(err *nodev1.Error) error {
	if err == nil {
		return nil
	}
	code := connect.CodeUnknown
	_ = code.UnmarshalText([]byte(strings.ToLower(err.Code)))
	return &Error{Code: code, Message: err.Message}
}

// requireRevision fails if the node runs an earlier release, which would ignore options.
func (c *Client) requireRevision(ctx context.Context, options string) error {
	return c.requireAtLeast(ctx, 1, options)
}

func (c *Client) requireKeyedLists(ctx context.Context) error {
	return c.requireAtLeast(ctx, 3, "keyed lists")
}

func (c *Client) requireAtLeast(ctx context.Context, revision uint32, options string) error {
	status, err := c.Sidecar.GetStatus(ctx, &sidecarv1.GetStatusRequest{})
	if err == nil && status.ApiRevision < revision {
		return &Error{Code: connect.CodeUnimplemented, Message: "the node runs an earlier release, without " + options}
	}
	return err
}

func withDefaultTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, defaultTimeout)
}

// retry repeats a call until the node answers or the time is over.
func retry(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, request connect.AnyRequest) (connect.AnyResponse, error) {
		ctx, cancel := withDefaultTimeout(ctx)
		defer cancel()
		for attempt := 0; ; attempt++ {
			response, err := next(ctx, request)
			if err == nil {
				return response, nil
			}
			failure := newError(ctx, err)
			if !canRepeat(request, failure) {
				return nil, failure
			}
			if err := pause(ctx, attempt, time.Second, failure); err != nil {
				return nil, err
			}
		}
	}
}

// canRepeat reports whether the node may answer the next attempt, and that does no harm.
func canRepeat(request connect.AnyRequest, failure *Error) bool {
	if network, ok := errors.AsType[*net.OpError](failure); ok && network.Op == "dial" {
		return true
	}
	if failure.Code != connect.CodeUnavailable {
		return false
	}
	write, ok := request.Any().(*nodev1.WriteRequest)
	return !ok || !slices.ContainsFunc(write.Edits, func(edit *nodev1.Edit) bool { return !isIdempotent(edit) })
}

// isIdempotent reports whether an edit has the same effect if it is made twice.
func isIdempotent(edit *nodev1.Edit) bool {
	if edit.Condition != nil {
		return false
	}
	return edit.GetPutJson() != "" || edit.GetMergeJson() != "" || edit.GetDelete() != nil || edit.GetElement() != nil
}

// pause waits after an error, for a random time that grows with each attempt from 0.1 s to limit. If ctx ends before, it
// returns that error and the one of ctx.
func pause(ctx context.Context, attempt int, limit time.Duration, err error) error {
	longest := min(limit, 100*time.Millisecond<<min(attempt, 10))
	select {
	case <-time.After(longest/2 + rand.N(longest/2)):
		return nil
	case <-ctx.Done():
		if errors.Is(err, ctx.Err()) {
			return err
		}
		return fmt.Errorf("%w: %w", ctx.Err(), err)
	}
}
