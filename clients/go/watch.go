// Watching the documents of a mesh across reconnections.

package peat

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"iter"
	"log/slog"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	nodev1 "peat.mesh/clients/go/gen/peat/node/v1"
	sidecarv1 "peat.mesh/clients/go/gen/peat/sidecar/v1"
)

const (
	// maxPause is the longest time between two attempts to watch.
	maxPause = 10 * time.Second
	// maxRefusals in a row, about five seconds, end a watch that has worked. The node also refuses while a token or
	// certificate is being replaced.
	maxRefusals = 7
	// maxAlone is the time in which a new node may learn of its first peer.
	maxAlone = 10 * time.Second
)

// WatchRequest selects the documents to watch: Collections (all if there is none), a Query and an IdPrefix. After is
// the token of an earlier event to continue from; leave the rest as it was then.
type WatchRequest = nodev1.WatchRequest

// EventType is what an event reports.
type EventType string

const (
	// Upserted: the document exists, or was created or changed.
	Upserted EventType = "upserted"
	// Deleted: the document was deleted, has expired, or has left the query. The event has no JSON.
	Deleted EventType = "deleted"
	// SnapshotComplete: every document that the node had at the beginning was reported. This event has no document, and
	// repeats only if IsPartial is or was set. With WatchRequest.After it comes only if the node cannot
	// continue from that token. Then forget documents that you saved earlier and that this Watch has not reported.
	SnapshotComplete EventType = "snapshot complete"
	// Connected: the node answers, for the first time or after Lost. Only from WatchWithConnection.
	Connected EventType = "connected"
	// Lost: the node does not answer, and the watch keeps trying. Only from WatchWithConnection.
	Lost EventType = "lost"
)

// Event is one step of a Watch.
type Event struct {
	Document
	Type EventType
	// Written is when the document was written or deleted, by the clock of the node that did it.
	Written time.Time
	// Token is for WatchRequest.After, once you have handled this event. Some events have none: keep the last one then.
	Token []byte
	// IsUnmatched is set if a Deleted document still exists, but has left the query.
	IsUnmatched bool
	// IsPartial is set at SnapshotComplete if the node may lack watched documents or their latest versions: it is a
	// partial replica (--hold), or some are quarantined or lost. On a Deleted event it means that the node no longer has
	// the document, which may still exist in the mesh.
	IsPartial bool
	// IsLocal is set if the node knows that one of its applications made the change. It does not know in the snapshot.
	IsLocal bool
	// Cause is why the node is Lost.
	Cause error
	// sortKey orders the documents of a view.
	sortKey string
}

// Watch reports every document, then every change, until ctx ends or you leave the loop. It continues after restarts of
// the node and broken connections. If it has to read all documents again, it reports them again, and those that
// are gone as deleted. On a node with a new store, the deletes and SnapshotComplete wait for the initial sync. The loop
// ends after an error: that of ctx, or of a request that the node refuses. It logs a warning with slog when it loses
// the node.
func (c *Client) Watch(ctx context.Context, request *WatchRequest) iter.Seq2[*Event, error] {
	return func(yield func(*Event, error) bool) {
		for event, err := range c.WatchWithConnection(ctx, request) {
			if err == nil && event.Type == Lost {
				slog.Warn("peat: the watch has no connection, and keeps trying", "cause", event.Cause)
			} else if (err != nil || event.Type != Connected) && !yield(event, err) {
				return
			}
		}
	}
}

// WatchWithConnection is Watch with the events Connected and Lost instead of the warning.
func (c *Client) WatchWithConnection(ctx context.Context, request *WatchRequest) iter.Seq2[*Event, error] {
	return func(yield func(*Event, error) bool) {
		w := watch{yield: yield, request: proto.CloneOf(cmp.Or(request, &WatchRequest{})), known: map[[2]string]int{}}
		w.request.ReportUnmatched = w.request.Query != nil
		hasWorked, refusals := false, 0
		for attempt := 0; ; attempt++ {
			started := time.Now()
			hasEvents, failure := w.follow(ctx, c)
			if failure == nil {
				return
			}
			if hasEvents || time.Since(started) > maxPause {
				attempt, hasWorked, refusals = 0, true, 0
			}
			switch {
			case ctx.Err() != nil:
			case w.hasSynced:
				continue
			case failure.Code == connect.CodeFailedPrecondition && len(w.request.After) > 0:
				// The node has another store, or has forgotten the token.
				w.request.After, w.isDoubtful = nil, true
				continue
			case !isRefusal(failure):
				refusals = 0
			case !hasWorked || refusals+1 == maxRefusals:
				yield(nil, failure)
				return
			default:
				refusals++
			}
			if ctx.Err() == nil && !w.reportConnection(&Event{Type: Lost, Cause: failure}) {
				return
			}
			if err := pause(ctx, attempt, maxPause, failure); err != nil {
				yield(nil, err)
				return
			}
		}
	}
}

// isRefusal reports whether the node or its certificate is the cause. connect-go has many codes for a broken stream.
func isRefusal(failure *Error) bool {
	isAnswer := connect.IsWireError(failure) || failure.Code == connect.CodeUnimplemented
	return isAnswer && !errors.Is(failure, ErrUnavailable) || failure.Code == connect.CodeUnauthenticated ||
		failure.Code == connect.CodePermissionDenied
}

// watch is the state that outlives a stream.
type watch struct {
	yield func(*Event, error) bool
	// request continues after the last event that was handled.
	request *WatchRequest
	// known has the collection and id of the documents that exist. The value is the snapshot in or after which the
	// document was last reported.
	known map[[2]string]int
	// snapshot counts how often everything was read.
	snapshot int
	// hasSnapshot is whether SnapshotComplete was reported, and holdsPart its last IsPartial.
	hasSnapshot, holdsPart bool
	// connection is the last that was reported of Connected and Lost.
	connection EventType
	// isDoubtful is set if the node could not resume, and no snapshot after its initial sync has shown yet what is gone.
	isDoubtful bool
	// isEarly is set if the present stream began before the initial sync, so that its snapshot may lack documents.
	isEarly bool
	// hasSynced is set if the last stream was ended because of the initial sync.
	hasSynced bool
}

var errSynced = errors.New("the node has had its initial sync")

// endAtFirstSync ends a stream, so that the next snapshot shows what is gone.
func endAtFirstSync(ctx context.Context, client *Client, end context.CancelCauseFunc) {
	for ctx.Err() == nil {
		if state, _ := firstSync(ctx, client, maxAlone); state == FirstSyncDone || state == FirstSyncAlone {
			end(errSynced)
		}
	}
}

func firstSync(ctx context.Context, client *Client, timeout time.Duration) (FirstSync, error) {
	state, err := client.awaitFirstSync(ctx, timeout)
	if err != nil && ctx.Err() == nil && isRefusal(newError(ctx, err)) {
		// The node runs an earlier release, or refuses the caller. The stream reports the latter.
		return FirstSyncDone, nil
	}
	return state, err
}

// follow reports the events of one stream. It returns no error if the loop was left.
func (w *watch) follow(ctx context.Context, client *Client) (hasEvents bool, failure *Error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer func() {
		cancel(nil)
		w.hasSynced = errors.Is(context.Cause(ctx), errSynced)
	}()
	if hasWildcard(w.request.Query) {
		if err := client.requireRevision(ctx, "*"); err != nil {
			if failure, ok := errors.AsType[*Error](err); ok {
				return false, failure
			}
			return false, newError(ctx, err)
		}
	}
	if w.isEarly = false; w.isDoubtful && !w.hasSynced {
		state, err := firstSync(ctx, client, 0)
		if err != nil {
			return false, newError(ctx, err)
		}
		w.isEarly = state != FirstSyncDone
	}
	if w.isEarly {
		go endAtFirstSync(ctx, client, cancel)
	} else if w.isDoubtful {
		w.request.After = nil
	}
	if len(w.request.After) == 0 || w.request.View.GetLimit() > 0 {
		w.snapshot++
	}
	stream, err := client.Node.Watch(ctx, w.request)
	if err != nil {
		return false, newError(ctx, err)
	}
	// The headers are empty if there is no answer.
	if len(stream.ResponseHeader()) > 0 {
		// They do not show a refusal, and a resumed stream may have no event. So a call tests the credentials.
		if w.connection == Lost {
			if _, err := client.Node.Read(ctx, &nodev1.ReadRequest{}); err != nil {
				return false, newError(ctx, err)
			}
		}
		if !w.reportConnection(&Event{Type: Connected}) {
			return false, nil
		}
	}
	for stream.Receive() {
		hasEvents = true
		if !w.report(stream.Msg()) {
			return true, nil
		}
		w.request.After = stream.Msg().Token
	}
	if stream.Err() == nil {
		return hasEvents, &Error{Code: connect.CodeUnavailable, Message: "the node ended the stream"}
	}
	return hasEvents, newError(ctx, stream.Err())
}

// reportConnection passes on a change of the connection. It returns false if the loop was left.
func (w *watch) reportConnection(event *Event) bool {
	before := w.connection
	w.connection = event.Type
	return before == event.Type || w.yield(event, nil)
}

// report passes an event on. It returns false if the loop was left.
func (w *watch) report(event *nodev1.WatchEvent) bool {
	if event.SnapshotComplete {
		return w.isEarly || w.completeSnapshot(event)
	}
	// Nodes of earlier releases ignore the prefix.
	if !strings.HasPrefix(event.DocId, w.request.IdPrefix) {
		return true
	}
	key := [2]string{event.Collection, event.DocId}
	result := &Event{Type: Deleted, Written: event.Written.AsTime(), Token: event.Token, IsLocal: event.GetLocal()}
	if w.isEarly {
		// A later watch that resumed from here would never report what is gone.
		result.Token = nil
	}
	result.Document = Document{event.Collection, event.DocId, nil, event.Version, event.Incomplete}
	if event.ChangeType == sidecarv1.ChangeType_CHANGE_TYPE_UPSERT {
		w.known[key] = w.snapshot
		result.Type, result.JSON, result.sortKey = Upserted, json.RawMessage(event.GetJsonData()), event.SortKey
		return w.yield(result, nil)
	}
	_, isKnown := w.known[key]
	delete(w.known, key)
	result.IsUnmatched = event.ChangeType == sidecarv1.ChangeType_CHANGE_TYPE_UNMATCHED
	// Without a snapshot, the reader may have the document from an earlier watch.
	if result.IsUnmatched && !isKnown && w.hasSnapshot {
		return true
	}
	return w.yield(result, nil)
}

// completeSnapshot reports documents as deleted that only earlier snapshots had.
func (w *watch) completeSnapshot(end *nodev1.WatchEvent) bool {
	w.isDoubtful = false
	for key, snapshot := range w.known {
		if snapshot == w.snapshot {
			continue
		}
		delete(w.known, key)
		if !w.yield(&Event{Type: Deleted, Document: Document{Collection: key[0], ID: key[1]}, IsPartial: end.Partial}, nil) {
			return false
		}
	}
	if w.hasSnapshot && !w.holdsPart && !end.Partial {
		return true
	}
	w.hasSnapshot, w.holdsPart = true, end.Partial
	return w.yield(&Event{Type: SnapshotComplete, Token: end.Token, IsPartial: end.Partial}, nil)
}
