// A node of a site whose hub refuses writes.

package peat_test

import (
	"context"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	peat "peat.mesh/clients/go"
	nodev1 "peat.mesh/clients/go/gen/peat/node/v1"
	"peat.mesh/clients/go/gen/peat/node/v1/nodev1connect"
)

type siteNode struct {
	nodev1connect.UnimplementedNodeHandler
}

func (siteNode) Peers(context.Context, *nodev1.PeersRequest) (*nodev1.PeersResponse, error) {
	oldest, reason := timestamppb.New(time.Now().Add(-time.Hour)), nodev1.UnsentReason_UNSENT_REASON_REFUSED_BY_POLICY
	hub := &nodev1.NotAtHub{Documents: 3, Oldest: oldest, Reason: reason}
	return &nodev1.PeersResponse{FirstSync: nodev1.FirstSync_FIRST_SYNC_DONE, NotAtHub: hub}, nil
}

func TestSyncStateHasTheWritesThatTheHubLacks(t *testing.T) {
	state := get(clientOf(t, siteNode{}).SyncState(t.Context()))
	hub := state.NotAtHub
	equal(t, []any{hub.Documents, hub.Age.Round(time.Hour), hub.Reason}, []any{3, time.Hour, peat.UnsentRefusedByPolicy})
	equal(t, string(state.UnsentReason), "")
}
