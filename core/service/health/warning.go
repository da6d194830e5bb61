package health

import (
	"fmt"
	"strings"
)

// Warning describes a setting or state that needs an operator's attention. Kind, Subject and Node identify it
// for as long as it lasts, whereas Text may change.
type Warning struct {
	// Kind is a stable code, such as "node-offline".
	Kind string `json:"kind" cbor:"1,keyasint"`
	// Subject distinguishes warnings of one kind, for example by a node ID, a path or a bucket name. It is empty
	// if there can be only one.
	Subject string `json:"subject,omitempty" cbor:"2,keyasint,omitempty"`
	// Node is the ID of the node on whose own observation the warning rests. It is empty for a warning about the
	// cluster, which every node can derive.
	Node string `json:"node,omitempty" cbor:"3,keyasint,omitempty"`
	// Text states the fact and the remedy. It contains no secrets.
	Text string `json:"text" cbor:"4,keyasint"`
}

// Key returns the warning's identity as one string.
func (w Warning) Key() string { return w.Kind + "/" + w.Node + "/" + w.Subject }

// Warnings is a list of warnings.
type Warnings []Warning

// Add appends a warning about the cluster, with a text formatted as by fmt.Sprintf.
func (ws *Warnings) Add(kind, subject, format string, args ...any) {
	*ws = append(*ws, Warning{Kind: kind, Subject: subject, Text: fmt.Sprintf(format, args...)})
}

// AddIf is like Add, but does nothing unless cond is true.
func (ws *Warnings) AddIf(cond bool, kind, subject, format string, args ...any) {
	if cond {
		ws.Add(kind, subject, format, args...)
	}
}

// ObservedBy sets Node in all warnings of the list, and returns the list.
func (ws Warnings) ObservedBy(node string) Warnings {
	for i := range ws {
		ws[i].Node = node
	}
	return ws
}

// String returns the texts, one per line.
func (ws Warnings) String() string {
	texts := make([]string, len(ws))
	for i, w := range ws {
		texts[i] = w.Text
	}
	return strings.Join(texts, "\n")
}
