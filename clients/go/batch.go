// Reading and writing many documents at a time.

package peat

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	nodev1 "peat.mesh/clients/go/gen/peat/node/v1"
)

// Every node accepts a request within these limits, whatever its flags.
const (
	maxItems = 1000
	maxBytes = 64_000
)

// notMade is in the error of an edit of a transaction in which another one has failed.
const notMade = "not made, because"

// Edit is a write for WriteMany or Transaction, from Put, Merge, Update, MergeElement, RemoveElement or Delete.
type Edit struct {
	request *nodev1.WriteRequest
	err     error
}

// Put is Client.Put as an edit.
func Put(collection, id string, document any, options ...Option) Edit {
	text, err := encode(document)
	return newEdit(&nodev1.Edit{Collection: collection, DocId: id, Edit: &nodev1.Edit_PutJson{PutJson: text}}, options, err)
}

// Merge is Client.Merge as an edit.
func Merge(collection, id string, patch any, options ...Option) Edit {
	text, err := encode(patch)
	return newEdit(&nodev1.Edit{Collection: collection, DocId: id, Edit: &nodev1.Edit_MergeJson{MergeJson: text}}, options, err)
}

// Update is Client.Update as an edit.
func Update(collection, id string, changes Changes, options ...Option) Edit {
	update := &nodev1.Update{}
	var err error
	if changes.Merge != nil {
		update.MergeJson, err = encode(changes.Merge)
	}
	for field, by := range changes.Increment {
		update.Increments = append(update.Increments, &nodev1.Increment{Path: field.pointer(), By: by})
	}
	for field, element := range changes.Append {
		text, failure := encodeAt(field.pointer(), element)
		update.Appends, err = append(update.Appends, &nodev1.Append{Path: field.pointer(), Json: text}), cmp.Or(err, failure)
	}
	return newEdit(&nodev1.Edit{Collection: collection, DocId: id, Edit: &nodev1.Edit_Update{Update: update}}, options, err)
}

// MergeElement is Client.MergeElement as an edit.
func MergeElement(collection, id string, list Field, key, patch any, options ...Option) Edit {
	text, err := encode(patch)
	element := &nodev1.ElementEdit{Path: list.pointer(), Change: &nodev1.ElementEdit_MergeJson{MergeJson: text}}
	return elementEdit(collection, id, element, key, options, err)
}

// RemoveElement is Client.RemoveElement as an edit.
func RemoveElement(collection, id string, list Field, key any, options ...Option) Edit {
	element := &nodev1.ElementEdit{Path: list.pointer(), Change: &nodev1.ElementEdit_Remove{Remove: &nodev1.Delete{}}}
	return elementEdit(collection, id, element, key, options, nil)
}

func elementEdit(collection, id string, element *nodev1.ElementEdit, key any, options []Option, err error) Edit {
	text, failure := encode(key)
	element.KeyJson = text
	edit := &nodev1.Edit{Collection: collection, DocId: id, Edit: &nodev1.Edit_Element{Element: element}}
	return newEdit(edit, options, cmp.Or(err, failure))
}

// Delete is Client.Delete as an edit.
func Delete(collection, id string, options ...Option) Edit {
	edit := &nodev1.Edit{Collection: collection, DocId: id, Edit: &nodev1.Edit_Delete{Delete: &nodev1.Delete{}}}
	return newEdit(edit, options, nil)
}

func newEdit(edit *nodev1.Edit, options []Option, err error) Edit {
	request := &nodev1.WriteRequest{Edits: []*nodev1.Edit{edit}}
	for _, option := range options {
		before, wasDefault := edit.Condition, isDefault(edit)
		option(request)
		if before != nil && (reflect.TypeOf(before) != reflect.TypeOf(edit.Condition) || wasDefault != isDefault(edit)) {
			err = invalid("IfExists, AsDefault, IfAbsent and IfVersion exclude each other")
		}
	}
	if edit.TtlSecs > math.MaxInt64 {
		err = invalid("TTL is negative")
	}
	if failure, ok := errors.AsType[*Error](err); ok {
		failure.Message = fmt.Sprintf("%s/%s: %s", edit.Collection, edit.DocId, failure.Message)
	}
	return Edit{request, err}
}

func isDefault(edit *nodev1.Edit) bool { return edit.GetIfAbsent().GetAsDefault() }

// BatchError reports that some edits of WriteMany failed. errors.Is and errors.As find the first error.
type BatchError struct {
	// Errors has one for each edit, nil if it succeeded.
	Errors []error
	first  error
	text   string
}

func (e *BatchError) Error() string { return e.text }

func (e *BatchError) Unwrap() error { return e.first }

// WriteMany applies any number of edits in few calls, and returns their versions. StoredBy and VolumesOnly are options of
// WriteMany; all others belong to an edit. It is not atomic: an edit that fails does not stop the others, and the error
// is then a *BatchError. If an edit is invalid in itself, none is sent.
func (c *Client) WriteMany(ctx context.Context, edits []Edit, options ...Option) ([][]byte, error) {
	request, err := combine("WriteMany", edits, options)
	if err != nil {
		return nil, err
	}
	messages := request.Edits
	versions, errs := c.write(ctx, request)
	failure, count := &BatchError{Errors: errs}, 0
	for i, err := range errs {
		if err == nil {
			continue
		}
		if count++; count == 1 {
			failure.first, failure.text = err, fmt.Sprintf("first %s/%s: %v", messages[i].Collection, messages[i].DocId, err)
		}
	}
	if count == 0 {
		return versions, nil
	}
	failure.text = fmt.Sprintf("%d of %d edits failed, %s", count, len(edits), failure.text)
	return versions, failure
}

// Transaction applies up to 1,000 edits in one commit, or none of them, and returns their versions. It has the options of
// WriteMany, and returns the error of the edit that has failed. Conditions are checked on this node only, and other nodes
// report the documents as incomplete until they have all of them.
func (c *Client) Transaction(ctx context.Context, edits []Edit, options ...Option) ([][]byte, error) {
	request, err := combine("Transaction", edits, options)
	if err != nil {
		return nil, err
	}
	request.Atomic = true
	versions, errs := c.write(ctx, request)
	for i, err := range errs {
		if err != nil && !strings.Contains(err.Error(), notMade) {
			return versions, fmt.Errorf("%s/%s: %w", request.Edits[i].Collection, request.Edits[i].DocId, err)
		}
	}
	return versions, nil
}

// combine returns the request with all edits of a call of method.
func combine(method string, edits []Edit, options []Option) (*nodev1.WriteRequest, error) {
	request := newEdit(&nodev1.Edit{}, options, nil).request
	if proto.Size(request.Edits[0]) > 0 {
		return nil, invalid("%s takes only StoredBy and VolumesOnly: pass other options to each edit", method)
	}
	request.Edits = make([]*nodev1.Edit, len(edits))
	for i, edit := range edits {
		if edit.err != nil {
			return nil, edit.err
		}
		if edit.request == nil || edit.request.Concern != nil {
			return nil, invalid("edit %d must come from Put, Merge, Update, MergeElement, RemoveElement or Delete, without StoredBy or VolumesOnly: pass those to %s", i, method)
		}
		request.Edits[i] = edit.request.Edits[0]
	}
	return request, nil
}

// send makes one call, unless the node would ignore some of its options.
func (c *Client) send(ctx context.Context, request *nodev1.WriteRequest) (*nodev1.WriteResponse, error) {
	hasNewOption := func(edit *nodev1.Edit) bool { return edit.KeepTtl || edit.GetIfExists() != nil }
	if slices.ContainsFunc(request.Edits, func(edit *nodev1.Edit) bool { return edit.GetElement() != nil }) {
		// A node with keyed lists has the other options too.
		if err := c.requireKeyedLists(ctx); err != nil {
			return nil, err
		}
	} else if request.Atomic || slices.ContainsFunc(request.Edits, hasNewOption) {
		if err := c.requireRevision(ctx, "transactions, IfExists and KeepTTL"); err != nil {
			return nil, err
		}
	}
	return c.Node.Write(ctx, request)
}

// write returns the version and the error of each edit.
func (c *Client) write(ctx context.Context, request *nodev1.WriteRequest) (versions [][]byte, errs []error) {
	edits, concern := request.Edits, request.Concern
	calls := [][]*nodev1.Edit{edits}
	if !request.Atomic {
		calls = batches(edits)
	}
	for _, batch := range calls {
		response, err := c.send(ctx, &nodev1.WriteRequest{Edits: batch, Concern: concern, Atomic: request.Atomic})
		if err != nil {
			// Later edits are not sent, since they may depend on these.
			for len(errs) < len(edits) {
				versions, errs = append(versions, nil), append(errs, err)
			}
			break
		}
		for i, result := range response.Results {
			err := itemError(result.Error)
			if errors.Is(err, ErrAborted) && isDefault(batch[i]) && !request.Atomic {
				// A default that is not needed is no failure, unless it takes other edits with it.
				err = nil
			} else if err == nil && concern.GetPeers()+uint32(len(concern.GetEndpointIds())) > 0 && !result.ConcernMet {
				message := fmt.Sprintf("written, but only %d of %d peers have stored it in time", result.StoredBy, concern.Peers)
				err = &Error{Code: connect.CodeDeadlineExceeded, Message: message}
			}
			versions, errs = append(versions, result.Version), append(errs, err)
		}
	}
	return versions, errs
}

// GetMany reads any number of documents in few calls. The result has nil for each id without a document.
func (c *Client) GetMany(ctx context.Context, collection string, ids []string) ([]*Document, error) {
	references := make([]*nodev1.Reference, len(ids))
	for i, id := range ids {
		references[i] = &nodev1.Reference{Collection: collection, DocId: id}
	}
	found := map[string]*Document{}
	for _, batch := range batches(references) {
		for len(batch) > 0 {
			response, err := c.Node.Read(ctx, &nodev1.ReadRequest{Documents: batch})
			if err != nil {
				return nil, err
			}
			var again []*nodev1.Reference
			for i, result := range response.Results {
				if err := itemError(result.Error); err != nil {
					// The answer was full. That passes as long as each answer has room for something.
					if again = append(again, batch[i]); !errors.Is(err, errExhausted) || len(again) == len(batch) {
						return nil, err
					}
				} else if id := batch[i].DocId; result.Found {
					found[id] = &Document{collection, id, json.RawMessage(result.JsonData), result.Version, result.Incomplete}
				}
			}
			batch = again
		}
	}
	documents := make([]*Document, len(ids))
	for i, id := range ids {
		documents[i] = found[id]
	}
	return documents, nil
}

func batches[T proto.Message](items []T) (all [][]T) {
	size := 0
	for _, item := range items {
		// With the tag and the length of the item.
		length := proto.Size(item) + 4
		if all == nil || size+length > maxBytes || len(all[len(all)-1]) == maxItems {
			all, size = append(all, nil), 0
		}
		all[len(all)-1], size = append(all[len(all)-1], item), size+length
	}
	return all
}
