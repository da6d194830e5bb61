// Package warning declares every kind of warning that the status can show: its code, its severity, its effect on the
// cluster's health and on alerts, and its relations to other kinds. The code that detects a problem supplies only the
// texts; see health.Warning. docs/reference/warnings.md is generated from these declarations.
//
// This package is not public API, and may change at any time.
package warning

import (
	"slices"

	"granary/core/rt"
)

// The severities of warnings.
const (
	// Critical means that requests fail, or that a disk or data is damaged or unavailable.
	Critical = "critical"
	// Normal means that data or its confidentiality is at risk, or that a task is unfinished.
	Normal = "warning"
	// Note marks information that needs no action.
	Note = "note"
)

// Spec describes a kind of warning. Only Severity and Summary are required.
type Spec struct {
	// Code identifies the kind in the API and in alerts, and never changes.
	Code string
	// Severity is the default. The code that detects the problem may choose another one.
	Severity string
	// Summary says in Markdown when the warning is raised, for the reference page.
	Summary string

	// Fault is the reason that the cluster's health gives while the warning lasts. It is empty if the warning does
	// not by itself degrade the cluster.
	Fault string
	// IsDataLoss is set if the warning is evidence that some data has no readable replica.
	IsDataLoss bool

	// SymptomOf lists the warnings that can explain this one. The first that is present absorbs it.
	SymptomOf []Relation
	// IsShared is set if several nodes tend to report the same problem, which the status then shows once.
	IsShared bool
	// GeneralRemedy is the advice for a warning that has no remedy of its own, and gets none from a symptom.
	GeneralRemedy string

	// AcknowledgedUntil is set if the warning is about a deliberate choice, and can be acknowledged. It completes the
	// sentence "The warning returns if". A warning about data at risk or a pending request must never have it.
	AcknowledgedUntil string

	// AlertTiming determines how long the warning must last before it raises an alert.
	AlertTiming AlertTiming
	// AlertsAsSymptom is set for a symptom that can also be a new problem, while the warning that absorbs it has been
	// active for weeks. For example, the job of one backup can fail while the disk of another is unplugged.
	AlertsAsSymptom bool

	// Rank orders the warnings of one severity, lowest first. It is the position of the declaration.
	Rank int
}

// AlertTiming selects the hold-down of an alert.
type AlertTiming int

// The values of AlertTiming.
const (
	// AlertAfterHoldDown ignores a warning that lasts only briefly.
	AlertAfterHoldDown AlertTiming = iota
	// AlertAtOnce suits a warning whose detection has already outlasted a hold-down.
	AlertAtOnce
	// AlertAfterRestart suits a warning that follows every ordinary restart for a while.
	AlertAfterRestart
)

// Relation describes the warnings of which another one is a symptom. The warning that absorbs a symptom is called the
// main warning.
type Relation struct {
	// Causes lists the codes of the possible main warnings. If it is empty, the main warning is an earlier one of the
	// symptom's own kind.
	Causes []string
	// Match restricts the relation to some pairs of warnings.
	Match Match
	// Variant, unless it is empty, restricts the relation to symptoms of that variant.
	Variant string
	// Copies selects the texts of the symptom that the main warning takes over.
	Copies Texts
}

// Match names the property that a main warning and its symptom must share.
type Match int

// The values of Match.
const (
	Anywhere    Match = iota
	SameNode          // one node has observed both
	SameSubject       // both have the same subject
	SameDisk          // one node has observed both, and the symptom names the same disk or none
	AboutNode         // the subject of the symptom is the node that has observed the main warning
)

// Texts is a set of the texts of a warning.
type Texts int

// The elements of Texts.
const (
	Title Texts = 1 << iota
	Cause
	Remedy
)

// The variants of warnings. A variant tells programs apart situations that share a code.
const (
	// VariantRechecking marks unavailable blocks that are being checked again. Their code stays the same during the
	// check, so that a restart does not resolve the alert about a real loss.
	VariantRechecking = "rechecking"
	// VariantTransfersFailing marks unavailable blocks that failing transfers may explain.
	VariantTransfersFailing = "transfers-failing"
	// VariantVerification marks objects that a past verification could not read, perhaps only for lack of a node.
	VariantVerification = "verification"
	// VariantDiskMissing marks a lack of space that a failed disk explains.
	VariantDiskMissing = "disk-missing"
)

var (
	declared []Spec
	byCode   = map[string]Spec{}
)

// declare registers a kind of warning, and returns its code.
func declare(code string, spec Spec) string {
	if _, exists := byCode[code]; exists {
		rt.Break("the warning %s is declared twice", code)
	}
	spec.Code = code
	spec.Rank = len(declared)
	declared = append(declared, spec)
	byCode[code] = spec
	return code
}

// symptomOf returns the relation to the warnings with the given codes.
func symptomOf(match Match, copies Texts, causes ...string) Relation {
	return Relation{Causes: causes, Match: match, Copies: copies}
}

// Lookup returns the declaration of a code. A code that only a newer node knows ranks last, and has no relations.
func Lookup(code string) Spec {
	if spec, ok := byCode[code]; ok {
		return spec
	}
	return Spec{Code: code, Severity: Normal, Rank: len(declared)}
}

// IsDeclared reports whether this version knows a code.
func IsDeclared(code string) bool {
	_, ok := byCode[code]
	return ok
}

// All returns the declarations in the order of their ranks.
func All() []Spec { return slices.Clone(declared) }
