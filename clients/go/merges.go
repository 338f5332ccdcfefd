// The merge rules of a collection, and the writes that lost in a merge.

package peat

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	nodev1 "peat.mesh/clients/go/gen/peat/node/v1"
	sidecarv1 "peat.mesh/clients/go/gen/peat/sidecar/v1"
)

// MergeRule is how concurrent writes of a field merge.
type MergeRule string

const (
	// Whole: an object or a list is one value.
	Whole MergeRule = "whole"
	// Set: a list has each value once.
	Set MergeRule = "set"
	// Counter: an integer that Update can increment.
	Counter MergeRule = "counter"
	// NoRule removes the rule of a field.
	NoRule MergeRule = "none"
)

const keyedPrefix = "keyed:"

// Keyed is the rule for a list of objects, each with a unique string or integer in the field key. Elements merge by their
// fields, and MergeElement changes one.
func Keyed(key Field) MergeRule { return MergeRule(keyedPrefix + key) }

var ruleKinds = map[MergeRule]sidecarv1.MergeRuleKind{
	Whole:   sidecarv1.MergeRuleKind_MERGE_RULE_KIND_WHOLE,
	Set:     sidecarv1.MergeRuleKind_MERGE_RULE_KIND_SET,
	Counter: sidecarv1.MergeRuleKind_MERGE_RULE_KIND_COUNTER,
	NoRule:  sidecarv1.MergeRuleKind_MERGE_RULE_KIND_UNSPECIFIED,
}

// SetMergeRules sets merge rules of a collection on every node, and removes those that are NoRule. Its other rules stay.
// In a field, * stands for any one name.
func (c *Client) SetMergeRules(ctx context.Context, collection string, rules map[Field]MergeRule) error {
	// An earlier release replaces all settings, so the others are sent too.
	config, err := c.policy(ctx, collection)
	if err != nil {
		return err
	}
	var changed []string
	for field, rule := range rules {
		path := field.pointer()
		kind, isKnown := ruleKinds[rule]
		key, isKeyed := strings.CutPrefix(string(rule), keyedPrefix)
		switch {
		case isKeyed && key == "":
			return invalid("%s: the rule Keyed needs the field that identifies an element", field)
		case isKeyed:
			if err := c.requireKeyedLists(ctx); err != nil {
				return err
			}
			kind, key = sidecarv1.MergeRuleKind_MERGE_RULE_KIND_KEYED, Field(key).pointer()
		case isKnown:
			key = ""
		default:
			return invalid("%s: %s is not one of the rules whole, set, counter, Keyed(key)", field, rule)
		}
		var present *sidecarv1.MergeRule
		if at := slices.IndexFunc(config.MergeRules, func(r *sidecarv1.MergeRule) bool { return r.Path == path }); at >= 0 {
			present = config.MergeRules[at]
			config.MergeRules = slices.Delete(config.MergeRules, at, at+1)
		}
		if rule != NoRule {
			config.MergeRules = append(config.MergeRules, &sidecarv1.MergeRule{Path: path, Kind: kind, Key: key})
		}
		if present.GetKind() != kind || present.GetKey() != key {
			changed = append(changed, path)
		}
	}
	if changed == nil {
		return nil
	}
	request := &sidecarv1.SetCollectionConfigRequest{Config: config, Settings: changed}
	return c.setPolicy(ctx, request, "merge rules", func(of *sidecarv1.CollectionConfig) int { return len(of.MergeRules) })
}

// SetIndexes replaces the indexes of a collection on every node, and keeps its other settings. An index has up to four
// fields: first those that queries compare with Eq, In or Contains, and last the one that they sort by or give a range
// of. A new node replaces those of the mesh too.
func (c *Client) SetIndexes(ctx context.Context, collection string, indexes ...[]Field) error {
	config, err := c.policy(ctx, collection)
	if err != nil {
		return err
	}
	present := config.Indexes
	config.Indexes = nil
	for _, fields := range indexes {
		index := &sidecarv1.Index{}
		for _, field := range fields {
			index.Paths = append(index.Paths, field.pointer())
		}
		config.Indexes = append(config.Indexes, index)
	}
	if slices.EqualFunc(present, config.Indexes, func(a, b *sidecarv1.Index) bool { return slices.Equal(a.Paths, b.Paths) }) {
		return nil
	}
	request := &sidecarv1.SetCollectionConfigRequest{Config: config, Settings: []string{"indexes"}}
	return c.setPolicy(ctx, request, "indexes", func(of *sidecarv1.CollectionConfig) int { return len(of.Indexes) })
}

// setPolicy fails if the node drops the settings that count counts, as an earlier release does without an error.
func (c *Client) setPolicy(ctx context.Context, request *sidecarv1.SetCollectionConfigRequest, settings string, count func(*sidecarv1.CollectionConfig) int) error {
	config := request.Config
	if _, err := c.Sidecar.SetCollectionConfig(ctx, request); err != nil {
		return err
	}
	stored, err := c.policy(ctx, config.Collection)
	if err == nil && count(config) > 0 && count(stored) == 0 {
		return &Error{Code: connect.CodeUnimplemented, Message: "the node runs an earlier release, which has no " + settings}
	}
	return err
}

// policy returns the one that was set, or the one that the collection has by its name.
func (c *Client) policy(ctx context.Context, collection string) (*sidecarv1.CollectionConfig, error) {
	response, err := c.Sidecar.GetCollectionConfig(ctx, &sidecarv1.GetCollectionConfigRequest{Collection: collection})
	if err != nil || response.Config != nil {
		return response.GetConfig(), err
	}
	config := &sidecarv1.CollectionConfig{Collection: collection}
	if effective := response.Effective; effective != nil && effective.DeletionPolicy != sidecarv1.DeletionPolicy_DELETION_POLICY_SOFT_DELETE {
		config.DeletionPolicy = effective.DeletionPolicy
		config.SoftDeleteTtlSecs, config.TombstoneTtlSecs = effective.ExpiresAfterSecs, &effective.TombstoneTtlSecs
	}
	return config, nil
}

// Conflict is a write that lost against a concurrent one.
type Conflict struct {
	// Path is the JSON Pointer of the field.
	Path string
	// JSON is empty if the write removed the field.
	JSON             json.RawMessage
	EndpointIDPrefix string
	Written          time.Time
}

// Conflicts reads the concurrent writes that lost in a document. A merge that names a field settles its conflicts.
func (c *Client) Conflicts(ctx context.Context, collection, id string) ([]Conflict, error) {
	documents := []*nodev1.Reference{{Collection: collection, DocId: id}}
	response, err := c.Node.Read(ctx, &nodev1.ReadRequest{Documents: documents, IncludeConflicts: true})
	if err != nil {
		return nil, err
	}
	result := response.Results[0]
	if result.Error == nil && !result.Found {
		return nil, &Error{Code: connect.CodeNotFound, Message: fmt.Sprintf("no document %s/%s", collection, id)}
	}
	var conflicts []Conflict
	for _, lost := range result.Conflicts {
		conflicts = append(conflicts, Conflict{lost.Path, json.RawMessage(lost.GetJson()), lost.EndpointIdPrefix, toTime(lost.Written)})
	}
	return conflicts, itemError(result.Error)
}
