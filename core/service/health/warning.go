package health

import (
	"cmp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"granary/core/lib/phrase"
	"granary/core/service/warning"
)

// Warning describes a setting or state that needs an operator's attention. Kind, Subject and Node identify it
// for as long as it lasts, whereas the other fields may change. Alerts have only those three and Text.
type Warning struct {
	// Kind is a stable code, such as "node-offline". docs/reference/warnings.md lists them all.
	Kind string `json:"kind" cbor:"1,keyasint"`
	// Subject distinguishes warnings of one kind, for example by a node ID, a path or a bucket name. It is empty
	// if there can be only one.
	Subject string `json:"subject,omitempty" cbor:"2,keyasint,omitempty"`
	// Node is the ID of the node on whose own observation the warning rests. It is empty for a warning about the
	// cluster, which every node can derive.
	Node string `json:"node,omitempty" cbor:"3,keyasint,omitempty"`
	// Text states the fact, the cause and the remedy in one line, without those of the warnings that are part of this
	// one. Like the other fields, it contains no secrets.
	Text string `json:"text" cbor:"4,keyasint"`

	// Severity is critical, warning or note. A note needs no action.
	Severity string `json:"severity,omitempty" cbor:"-"`
	// Title states the fact in one clause, which is not capitalized and has no period.
	Title string `json:"title,omitempty" cbor:"-"`
	// Cause explains the reason and the consequences, in the same format as Remedy.
	Cause string `json:"cause,omitempty" cbor:"-"`
	// Remedy says what to do, in sentences. Each line is a paragraph or, after "- ", an item of a list. Commands are
	// enclosed in backquotes.
	Remedy string `json:"remedy,omitempty" cbor:"-"`
	// Actions has those remedies that change nodes, disks or the layout, or that end a recovery.
	Actions []warning.Action `json:"actions,omitempty" cbor:"-"`
	// PartOf is set if this is a symptom that another warning of the list covers, and identifies that one as
	// KIND/NODE/SUBJECT. Symptoms are listed for programs that watch for their kind, and are not shown to people.
	PartOf string `json:"part_of,omitempty" cbor:"-"`
	// Variant tells apart the situations that share a kind, where they need different handling.
	Variant string `json:"variant,omitempty" cbor:"-"`
	// NodeName is the name of Node, if that is not the responding node and has supplied the texts itself. "This node"
	// then means that one, and the commands of the remedy must be run there.
	NodeName string `json:"node_name,omitempty" cbor:"-"`

	// CanAcknowledge is set if the warning is about a deliberate choice, which an operator can acknowledge.
	CanAcknowledge bool `json:"can_acknowledge,omitempty" cbor:"-"`
	// Basis holds the facts, besides the warning's identity, to which an acknowledgement applies. If they change, the
	// warning returns.
	Basis string `json:"basis,omitempty" cbor:"-"`
	// Acknowledged is set if an operator has acknowledged the warning. It is then a note, and raises no alert.
	Acknowledged bool `json:"acknowledged,omitempty" cbor:"-"`
}

// Spec returns the declaration of the warning's kind.
func (w Warning) Spec() warning.Spec { return warning.Lookup(w.Kind) }

var lineJoiner = strings.NewReplacer("\n- ", " ", "\n", " ")

// JoinLines puts the paragraphs and list items of a cause or a remedy on one line.
func JoinLines(text string) string { return lineJoiner.Replace(text) }

// JoinFields returns the title, the cause and the remedy in one line.
func (w Warning) JoinFields() string {
	return JoinLines(w.Title + ". " + w.Cause + " " + cmp.Or(w.Remedy, w.Spec().GeneralRemedy))
}

// Sentence capitalizes a clause, and ends it with a period.
func Sentence(clause string) string {
	if clause == "" {
		return ""
	}
	first, size := utf8.DecodeRuneInString(clause)
	return string(unicode.ToUpper(first)) + strings.TrimSuffix(clause[size:], ".") + "."
}

// FindAction returns the first action of a kind.
func (w Warning) FindAction(kind string) (a warning.Action, found bool) {
	if i := slices.IndexFunc(w.Actions, func(a warning.Action) bool { return a.Kind == kind }); i >= 0 {
		return w.Actions[i], true
	}
	return a, false
}

// Key returns the warning's identity as one string.
func (w Warning) Key() string { return w.Kind + "/" + w.Node + "/" + w.Subject }

// Warnings is a list of warnings.
type Warnings []Warning

// Add appends a warning, and derives its Text. Its severity defaults to that of its kind.
func (ws *Warnings) Add(w Warning) {
	w.Text = w.JoinFields()
	w.Severity = cmp.Or(w.Severity, w.Spec().Severity)
	*ws = append(*ws, w)
}

// AddReadError reports that this node cannot read the records for a kind of warning, unless err is nil.
func (ws *Warnings) AddReadError(kind, subject, title string, err error) {
	if err != nil {
		ws.Add(Warning{
			Kind:    kind,
			Subject: subject,
			Title:   title,
			Cause:   Sentence(err.Error()),
			Remedy:  "Check the log and the metadata disk of this node.",
		})
	}
}

// HasKind reports whether the list has a warning of one of the kinds.
func (ws Warnings) HasKind(kinds ...string) bool {
	return slices.ContainsFunc(ws, func(w Warning) bool { return slices.Contains(kinds, w.Kind) })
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
	texts := phrase.FormatEach(ws, func(w Warning) string { return w.Text })
	return strings.Join(texts, "\n")
}
