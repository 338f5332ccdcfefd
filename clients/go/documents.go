// Reading and writing documents.

package peat

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"math"
	"time"

	"connectrpc.com/connect"

	nodev1 "peat.mesh/clients/go/gen/peat/node/v1"
)

// Document is a JSON object of the mesh, as the node had it.
type Document struct {
	Collection, ID string
	JSON           json.RawMessage
	// Version is for IfVersion.
	Version []byte
	// IsIncomplete is set if a transaction has edited it, and only some of its edits have reached the node.
	IsIncomplete bool
}

// Decode stores the document in value, as json.Unmarshal does. Numbers in an any become a json.Number, which keeps all
// digits.
func (d *Document) Decode(value any) error {
	err := decode(d.JSON, value)
	if err != nil && len(d.JSON) > 0 && d.JSON[0] != '{' {
		message := fmt.Sprintf("%s/%s is encrypted with a key that the node does not have", d.Collection, d.ID)
		return &Error{Code: connect.CodeFailedPrecondition, Message: message}
	}
	return err
}

// Get reads a document. It fails with ErrNotFound if there is none.
func (c *Client) Get(ctx context.Context, collection, id string) (*Document, error) {
	documents, err := c.GetMany(ctx, collection, []string{id})
	if err != nil {
		return nil, err
	}
	if documents[0] == nil {
		return nil, &Error{Code: connect.CodeNotFound, Message: fmt.Sprintf("no document %s/%s", collection, id)}
	}
	return documents[0], nil
}

// List reads all documents of a collection, in ascending order of their ids. It ends after an error.
func (c *Client) List(ctx context.Context, collection string) iter.Seq2[*Document, error] {
	return c.Find(ctx, collection, Selection{})
}

// Option is a condition or an effect of a write.
type Option func(*nodev1.WriteRequest)

// IfAbsent lets a write fail with ErrAborted if the document exists.
func IfAbsent() Option {
	return func(request *nodev1.WriteRequest) {
		request.Edits[0].Condition = &nodev1.Edit_IfAbsent{IfAbsent: &nodev1.Absent{}}
	}
}

// AsDefault writes a default document: any write or delete of the same id, on any node, takes precedence. If this node
// knows of such a write, nothing happens and the version is empty.
func AsDefault() Option {
	return func(request *nodev1.WriteRequest) {
		request.Edits[0].Condition = &nodev1.Edit_IfAbsent{IfAbsent: &nodev1.Absent{AsDefault: true}}
	}
}

// IfExists lets a write fail with ErrAborted if the document is missing.
func IfExists() Option {
	return func(request *nodev1.WriteRequest) {
		request.Edits[0].Condition = &nodev1.Edit_IfExists{IfExists: &nodev1.Exists{}}
	}
}

// KeepTTL lets the document still expire at the time that an earlier TTL has set.
func KeepTTL() Option {
	return func(request *nodev1.WriteRequest) { request.Edits[0].KeepTtl = true }
}

// OnlyChanges lets a merge write only the values that differ. Otherwise it writes each named field, and so beats earlier
// writes of other nodes. Use it if you merge the same values again and again.
func OnlyChanges() Option {
	return func(request *nodev1.WriteRequest) { request.Edits[0].OnlyChanges = true }
}

// IfVersion lets a write fail with ErrAborted if the document has another version.
func IfVersion(version []byte) Option {
	return func(request *nodev1.WriteRequest) {
		request.Edits[0].Condition = &nodev1.Edit_IfVersion{IfVersion: version}
	}
}

// TTL lets the document expire on every node, unless it is written again within that time. It is rounded up to seconds.
func TTL(ttl time.Duration) Option {
	seconds := uint64((ttl + time.Second - 1) / time.Second)
	if ttl < 0 {
		// The write is refused.
		seconds = math.MaxUint64
	}
	return func(request *nodev1.WriteRequest) { request.Edits[0].TtlSecs = seconds }
}

// StoredBy waits until this number of peers have stored the document too. If they take longer than the call may, the
// write returns an error with the code deadline_exceeded and the version of the document, which still reaches them.
func StoredBy(peers int) Option {
	return func(request *nodev1.WriteRequest) {
		request.Concern = &nodev1.Concern{Peers: uint32(peers), VolumesOnly: request.Concern.GetVolumesOnly()}
	}
}

// VolumesOnly lets only peers with a volume count for StoredBy. Without StoredBy, the write waits for one such peer.
func VolumesOnly() Option {
	return func(request *nodev1.WriteRequest) {
		request.Concern = &nodev1.Concern{Peers: max(request.Concern.GetPeers(), 1), VolumesOnly: true}
	}
}

// Merge sets the fields of patch and removes those that are null, as in RFC 7396. Other fields keep their values, also
// those that others have just written. It creates the document if there is none, and returns the version.
func (c *Client) Merge(ctx context.Context, collection, id string, patch any, options ...Option) ([]byte, error) {
	return c.writeOne(ctx, Merge(collection, id, patch, options...))
}

// Put creates or replaces a document, and returns its version. Use it for documents with a single writer, and Merge for
// all others.
func (c *Client) Put(ctx context.Context, collection, id string, document any, options ...Option) ([]byte, error) {
	return c.writeOne(ctx, Put(collection, id, document, options...))
}

// Changes are the modifications that Update applies, in this order.
type Changes struct {
	// Merge is a patch as for Client.Merge, or nil.
	Merge any
	// Increment adds to counters. Each needs its rule from SetMergeRules.
	Increment map[Field]int64
	// Append adds one element to the end of each list.
	Append map[Field]any
}

// Update applies all changes or none, without reading the document first, and returns the version. It is sent only
// once: after ErrUnavailable it may or may not have been applied.
func (c *Client) Update(ctx context.Context, collection, id string, changes Changes, options ...Option) ([]byte, error) {
	return c.writeOne(ctx, Update(collection, id, changes, options...))
}

// MergeElement applies a patch as for Merge to one element of a list that has the rule Keyed, and returns the version.
// The key is a string or an integer. It fails if the list has no such element: Update appends one.
func (c *Client) MergeElement(ctx context.Context, collection, id string, list Field, key, patch any, options ...Option) ([]byte, error) {
	return c.writeOne(ctx, MergeElement(collection, id, list, key, patch, options...))
}

// RemoveElement removes one element of a list that has the rule Keyed, and returns the version. It succeeds if there is
// no such element.
func (c *Client) RemoveElement(ctx context.Context, collection, id string, list Field, key any, options ...Option) ([]byte, error) {
	return c.writeOne(ctx, RemoveElement(collection, id, list, key, options...))
}

// Delete deletes a document on every node. It succeeds if there is none.
func (c *Client) Delete(ctx context.Context, collection, id string, options ...Option) error {
	_, err := c.writeOne(ctx, Delete(collection, id, options...))
	return err
}

func (c *Client) writeOne(ctx context.Context, edit Edit) ([]byte, error) {
	if edit.err != nil {
		return nil, edit.err
	}
	versions, errs := c.write(ctx, edit.request)
	return versions[0], errs[0]
}
