package health

import (
	"context"
	"slices"
	"strings"

	"granary/core/lib/codec"
	"granary/core/service/warning"
	"granary/core/store/bucket"
)

// acknowledgementPrefix is followed by a kind of warning. That replicated file lists the acknowledged warnings of the
// kind, so that one write acknowledges them for all nodes.
const acknowledgementPrefix = "warning/acknowledged/"

// acknowledgement identifies a warning within its kind, and records the facts that an operator has accepted.
type acknowledgement struct {
	Node    string `cbor:"1,keyasint,omitempty"`
	Subject string `cbor:"2,keyasint,omitempty"`
	Basis   string `cbor:"3,keyasint,omitempty"`
}

func acknowledgementOf(w Warning) acknowledgement {
	return acknowledgement{
		Node:    w.Node,
		Subject: strings.ToValidUTF8(w.Subject, "?"),
		Basis:   strings.ToValidUTF8(w.Basis, "?"),
	}
}

// Acknowledgements is a node's access to the cluster's acknowledged warnings. It reads the node's own copy, so the
// caller must have caught up before a change. Of two concurrent changes to one kind, only one takes effect. Changes
// fail with *quorum.Error, and can be repeated.
type Acknowledgements struct {
	Files *bucket.ClusterStore
}

// Apply sets CanAcknowledge and Acknowledged in the warnings of a list, and turns the acknowledged ones into notes. A
// warning whose acknowledgement cannot be read stays as it is.
func (a Acknowledgements) Apply(list Warnings) {
	for i, w := range list {
		list[i].CanAcknowledge = w.Spec().AcknowledgedUntil != ""
		if !list[i].CanAcknowledge {
			continue
		}
		stored, err := a.read(w.Kind)
		if err == nil && slices.Contains(stored, acknowledgementOf(w)) {
			list[i].Acknowledged = true
			list[i].Severity = warning.Note
		}
	}
}

// Add acknowledges warnings of one kind. It keeps the earlier acknowledgements of other nodes and subjects, because
// a node that is offline cannot report its warnings.
func (a Acknowledgements) Add(ctx context.Context, kind string, list Warnings) error {
	stored, err := a.read(kind)
	if err != nil {
		return err
	}
	for _, w := range list {
		added := acknowledgementOf(w)
		stored = slices.DeleteFunc(stored, func(old acknowledgement) bool {
			return old.Node == added.Node && old.Subject == added.Subject
		})
		stored = append(stored, added)
	}

	raw, err := codec.Marshal(stored)
	if err != nil {
		return err
	}
	return a.Files.WriteFile(ctx, acknowledgementPrefix+kind, raw)
}

// Remove withdraws all acknowledgements of a kind.
func (a Acknowledgements) Remove(ctx context.Context, kind string) error {
	return a.Files.WriteFile(ctx, acknowledgementPrefix+kind, nil)
}

func (a Acknowledgements) read(kind string) (stored []acknowledgement, err error) {
	raw, err := a.Files.LocalFile(acknowledgementPrefix + kind)
	if err == nil && raw != nil {
		err = codec.Unmarshal(raw, &stored)
	}
	return stored, err
}
