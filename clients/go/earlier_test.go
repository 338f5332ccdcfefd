// A node of an earlier release, which ignores the fields of queries.

package peat_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"connectrpc.com/connect"

	peat "peat.mesh/clients/go"
	nodev1 "peat.mesh/clients/go/gen/peat/node/v1"
	"peat.mesh/clients/go/gen/peat/node/v1/nodev1connect"
	sidecarv1 "peat.mesh/clients/go/gen/peat/sidecar/v1"
	"peat.mesh/clients/go/gen/peat/sidecar/v1/sidecarv1connect"
)

type earlierNode struct {
	nodev1connect.UnimplementedNodeHandler
}

func (earlierNode) List(context.Context, *nodev1.ListRequest) (*nodev1.ListResponse, error) {
	return &nodev1.ListResponse{Documents: []*nodev1.ListedDocument{{DocId: "a"}}}, nil
}

func (earlierNode) Watch(_ context.Context, _ *nodev1.WatchRequest, stream *connect.ServerStream[nodev1.WatchEvent]) error {
	_ = stream.Send(&nodev1.WatchEvent{DocId: "a", ChangeType: sidecarv1.ChangeType_CHANGE_TYPE_UPSERT})
	return stream.Send(&nodev1.WatchEvent{DocId: "b", ChangeType: sidecarv1.ChangeType_CHANGE_TYPE_UPSERT})
}

func clientOfEarlierNode(t *testing.T) *peat.Client {
	return clientOf(t, earlierNode{})
}

func clientOf(t *testing.T, node nodev1connect.NodeHandler) *peat.Client {
	_, handler := nodev1connect.NewNodeHandler(node)
	return clientOfHandler(t, handler)
}

func clientOfHandler(t *testing.T, handler http.Handler) *peat.Client {
	server := httptest.NewUnstartedServer(handler)
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	client := newClient(t, peat.Config{Address: server.URL})
	t.Cleanup(client.Close)
	return client
}

func TestWatchKeepsToItsPrefixIfTheNodeIgnoresIt(t *testing.T) {
	equal(t, get(first(clientOfEarlierNode(t).Watch(t.Context(), &peat.WatchRequest{IdPrefix: "b"}))).ID, "b")
}

func TestWatchWithAWildcardFailsIfTheNodeMayTakeItForAName(t *testing.T) {
	request := &peat.WatchRequest{Query: peat.Field("lines.*.part").Exists()}
	_, err := first(clientOfEarlierNode(t).Watch(t.Context(), request))
	failure, ok := errors.AsType[*peat.Error](err)
	equal(t, ok && failure.Code == connect.CodeUnimplemented, true)
}

type sidecarOfRevision2 struct {
	sidecarv1connect.UnimplementedPeatSidecarHandler
}

func (sidecarOfRevision2) GetStatus(context.Context, *sidecarv1.GetStatusRequest) (*sidecarv1.GetStatusResponse, error) {
	return &sidecarv1.GetStatusResponse{ApiRevision: 2}, nil
}

func (sidecarOfRevision2) GetCollectionConfig(context.Context, *sidecarv1.GetCollectionConfigRequest) (*sidecarv1.GetCollectionConfigResponse, error) {
	return &sidecarv1.GetCollectionConfigResponse{}, nil
}

func TestKeyedListsFailIfTheNodeHasNone(t *testing.T) {
	_, handler := sidecarv1connect.NewPeatSidecarHandler(sidecarOfRevision2{})
	client := clientOfHandler(t, handler)
	_, ofEdit := client.RemoveElement(t.Context(), "t", "a", "items", 17)
	ofRule := client.SetMergeRules(t.Context(), "t", map[peat.Field]peat.MergeRule{"items": peat.Keyed("sku")})
	for _, err := range []error{ofEdit, ofRule} {
		equal(t, codeOf(err) == connect.CodeUnimplemented && strings.Contains(err.Error(), "without keyed lists"), true)
	}
}
