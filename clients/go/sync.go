// The initial sync of a node, and the state of its sync.

package peat

import (
	"context"
	"errors"
	"iter"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	nodev1 "peat.mesh/clients/go/gen/peat/node/v1"
)

// maxWait is how long one call waits.
const maxWait = 5 * time.Second

// FirstSync is the state of the initial sync, in which a node with a new store receives the documents of the mesh.
type FirstSync string

const (
	// FirstSyncAlone: the node knows no peer.
	FirstSyncAlone FirstSync = "ALONE"
	// FirstSyncWaiting: its peers cannot be reached, or are new too and wait for others.
	FirstSyncWaiting FirstSync = "WAITING"
	// FirstSyncRunning: it has begun to receive the documents of a peer.
	FirstSyncRunning FirstSync = "RUNNING"
	// FirstSyncDone: it has received all documents that the mesh had at that time.
	FirstSyncDone FirstSync = "DONE"
)

// UnsentReason is why writes are not confirmed. It is empty if there are none, or if the node does not report it.
type UnsentReason string

// The reasons, which [nodev1.UnsentReason] explains. Later releases may add others.
const (
	UnsentInTransit       UnsentReason = "IN_TRANSIT"
	UnsentOffline         UnsentReason = "OFFLINE"
	UnsentSyncOff         UnsentReason = "SYNC_OFF"
	UnsentRefusedByPolicy UnsentReason = "REFUSED_BY_POLICY"
	UnsentNotHeld         UnsentReason = "NOT_HELD"
	UnsentPeerDiskFull    UnsentReason = "PEER_DISK_FULL"
	UnsentPeerDiskFailed  UnsentReason = "PEER_DISK_FAILED"
	UnsentClock           UnsentReason = "CLOCK"
	UnsentEarlierRelease  UnsentReason = "EARLIER_RELEASE"
)

// NotAtHub counts the documents of a site that its hub has not confirmed, the oldest of them written Age ago.
type NotAtHub struct {
	Documents int
	Age       time.Duration
	Reason    UnsentReason
}

// SyncState is the replication progress of a node and its peers.
type SyncState struct {
	FirstSync FirstSync
	// Unsent counts the documents that were written here and that no peer has confirmed, the oldest of them UnsentAge ago.
	Unsent    int
	UnsentAge time.Duration
	Peers     []Peer
	// Hold has the entries of --hold, and is empty for a full replica. IsCovered is set if a connected peer replicates all
	// documents that this node replicates.
	Hold      []string
	IsCovered bool
	// UnsentReason is why no peer has confirmed the unsent documents.
	UnsentReason UnsentReason
	// NotAtHub is nil if the node is not in a site, or runs an earlier release. A copy within the site does not count.
	NotAtHub *NotAtHub
}

// Peer is another node.
type Peer struct {
	// Name is its --node-id, or empty.
	Name, EndpointID        string
	IsConnected, IsUpToDate bool
	// LastSeen is zero if it has never answered.
	LastSeen time.Time
	// HasClone reports a duplicate identity: two nodes use this peer's key.
	HasClone bool
}

// WaitFirstSync waits until a new node has the documents of the mesh. It returns false if timeout passes first, as it
// always does on a node without peers.
func (c *Client) WaitFirstSync(ctx context.Context, timeout time.Duration) (bool, error) {
	state, err := c.awaitFirstSync(ctx, timeout)
	return state == FirstSyncDone, err
}

// awaitFirstSync returns the state once it is done, or after timeout. Until then it also waits for a node that is
// offline.
func (c *Client) awaitFirstSync(ctx context.Context, timeout time.Duration) (FirstSync, error) {
	for deadline := time.Now().Add(timeout); ; {
		wait := durationpb.New(min(max(time.Until(deadline), 0), maxWait))
		call, cancel := context.WithTimeout(ctx, defaultTimeout)
		response, err := c.Node.AwaitFirstSync(call, &nodev1.AwaitFirstSyncRequest{Wait: wait})
		cancel()
		state := toFirstSync(response.GetState())
		hasFailed := err != nil && (ctx.Err() != nil || !errors.Is(err, ErrUnavailable))
		if hasFailed || state == FirstSyncDone || !time.Now().Before(deadline) {
			return state, err
		}
	}
}

// SyncState reports the node's unsent writes, and whether its peers are up to date.
func (c *Client) SyncState(ctx context.Context) (*SyncState, error) {
	response, err := c.Node.Peers(ctx, &nodev1.PeersRequest{})
	if err != nil {
		return nil, err
	}
	if response.FirstSync == nodev1.FirstSync_FIRST_SYNC_UNSPECIFIED {
		message := "the node runs an earlier release, which does not report its sync state"
		return nil, &Error{Code: connect.CodeUnimplemented, Message: message}
	}
	state := &SyncState{FirstSync: toFirstSync(response.FirstSync), Unsent: int(response.UnsentDocuments)}
	state.Hold, state.IsCovered = response.Hold, response.Covered
	state.UnsentAge, state.UnsentReason = toAge(response.OldestUnsent), toUnsentReason(response.UnsentReason)
	if hub := response.NotAtHub; hub != nil {
		state.NotAtHub = &NotAtHub{Documents: int(hub.Documents), Age: toAge(hub.Oldest), Reason: toUnsentReason(hub.Reason)}
	}
	for _, peer := range append(response.Peers, response.AbsentPeers...) {
		state.Peers = append(state.Peers, Peer{
			Name: peer.Name, EndpointID: peer.EndpointId, IsConnected: peer.Connection != nil, IsUpToDate: peer.UpToDate,
			LastSeen: toTime(peer.LastSeen), HasClone: peer.HasClone,
		})
	}
	return state, nil
}

func toFirstSync(state nodev1.FirstSync) FirstSync {
	return FirstSync(strings.TrimPrefix(state.String(), "FIRST_SYNC_"))
}

func toUnsentReason(reason nodev1.UnsentReason) UnsentReason {
	if reason == nodev1.UnsentReason_UNSENT_REASON_UNSPECIFIED {
		return ""
	}
	return UnsentReason(strings.TrimPrefix(reason.String(), "UNSENT_REASON_"))
}

func toAge(timestamp *timestamppb.Timestamp) time.Duration {
	if timestamp == nil {
		return 0
	}
	return max(time.Since(timestamp.AsTime()), 0)
}

func toTime(timestamp *timestamppb.Timestamp) time.Time {
	if timestamp == nil {
		return time.Time{}
	}
	return timestamp.AsTime()
}

// UnsentRequest selects the unsent documents of a Collection, or of all. With NotAtHub it selects the writes of the
// node's site that the hub has not confirmed instead.
type UnsentRequest struct {
	Collection string
	NotAtHub   bool
}

// Reference names a document.
type Reference struct{ Collection, ID string }

// Unsent reports the documents that were written or deleted on the node, and that no peer has confirmed. It ends after
// an error.
func (c *Client) Unsent(ctx context.Context, which UnsentRequest) iter.Seq2[Reference, error] {
	return func(yield func(Reference, error) bool) {
		request := &nodev1.ListUnsentRequest{Collection: which.Collection, NotAtHub: which.NotAtHub, PageSize: maxItems}
		for {
			page, err := c.Node.ListUnsent(ctx, request)
			if err != nil {
				yield(Reference{}, err)
				return
			}
			for _, document := range page.Documents {
				if !yield(Reference{document.Collection, document.DocId}, nil) {
					return
				}
			}
			if request.PageToken = page.NextPageToken; len(request.PageToken) == 0 {
				return
			}
		}
	}
}
