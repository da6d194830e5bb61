package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"granary/core/lib/phrase"
	"granary/core/service/health"
	"granary/core/service/warning"
)

var severities = []string{warning.Critical, warning.Normal, warning.Note}

// arrangeWarnings prepares a list for people: it merges the symptoms of each cause into one warning, and puts the
// worst warnings first. The symptoms stay in the list, with PartOf set. nameOf returns the name of the node with an ID.
// The result is never nil.
//
// Of equal warnings, the earliest becomes the main one, so this node's own must precede those of its peers.
func arrangeWarnings(collected health.Warnings, nameOf func(id string) string) health.Warnings {
	list := append(health.Warnings{}, collected...)

	// The first sort lets the worst candidate become the main warning. The second is needed because a main warning
	// takes on the severity of its symptoms.
	slices.SortStableFunc(list, compareUrgency)
	for i := range list {
		if list[i].PartOf == "" && list[i].Spec().IsShared {
			mergeDuplicates(&list[i], list[i+1:], nameOf)
		}
	}

	// Causes rank before their symptoms, so no warning is absorbed after it has absorbed one of another kind.
	for _, spec := range warning.All() {
		for i := range list {
			if list[i].Kind == spec.Code && list[i].PartOf == "" {
				mergeIntoCause(list, i)
			}
		}
	}
	slices.SortStableFunc(list, compareUrgency)

	hasUnion := list.HasKind(warning.DiskUnion)
	for i, w := range list {
		list[i].Remedy = cmp.Or(w.Remedy, w.Spec().GeneralRemedy)
		if hasUnion && w.Spec().IsDataLoss {
			list[i].Remedy = health.UnionCaution + "\n" + list[i].Remedy
			w.Text += " " + health.UnionCaution
		}
		list[i].Title = labelWithNode(w, w.Title)
		list[i].Text = labelWithNode(w, w.Text)
	}
	return list
}

// labelWithNode makes a text of a warning begin with the name of the peer that has sent it, if there is one.
func labelWithNode(w health.Warning, text string) string {
	label := "node " + w.NodeName
	if w.NodeName == "" || strings.HasPrefix(text, label+" ") {
		return text
	}
	return label + ": " + text
}

func compareUrgency(a, b health.Warning) int {
	return cmp.Or(slices.Index(severities, a.Severity)-slices.Index(severities, b.Severity),
		a.Spec().Rank-b.Spec().Rank)
}

// mergeDuplicates makes the same warning of other nodes part of main, and names those nodes in it.
func mergeDuplicates(main *health.Warning, others health.Warnings, nameOf func(id string) string) {
	var names []string
	for i, w := range others {
		isSameProblem := w.Kind == main.Kind && w.Subject == main.Subject && w.Variant == main.Variant &&
			w.Severity == main.Severity && w.Acknowledged == main.Acknowledged
		isFromOtherNode := w.Node != "" && main.Node != "" && w.Node != main.Node
		if isSameProblem && isFromOtherNode && w.PartOf == "" {
			others[i].PartOf = main.Key()
			names = append(names, nameOf(w.Node))
		}
	}
	if len(names) == 1 {
		main.Cause += fmt.Sprintf(" Node %s reports the same.", names[0])
	} else if len(names) > 1 {
		main.Cause += fmt.Sprintf(" Nodes %s report the same.", phrase.JoinNames(names))
	}
}

// mergeIntoCause makes the warning at an index part of the first one that explains it, if there is any.
func mergeIntoCause(list health.Warnings, index int) {
	symptom := &list[index]
	for _, relation := range symptom.Spec().SymptomOf {
		for i, main := range list {
			isEarlierOfSameKind := len(relation.Causes) == 0 && main.Kind == symptom.Kind && i < index
			isCause := isEarlierOfSameKind || slices.Contains(relation.Causes, main.Kind)
			if isCause && main.PartOf == "" && areRelated(relation, main, *symptom) {
				absorbSymptom(&list[i], symptom, relation.Copies)
				return
			}
		}
	}
}

// areRelated reports whether two warnings meet the conditions of a relation, apart from their kinds.
func areRelated(relation warning.Relation, main, symptom health.Warning) bool {
	hasOtherVariant := relation.Variant != "" && relation.Variant != symptom.Variant
	if hasOtherVariant || main.Acknowledged != symptom.Acknowledged {
		return false
	}
	switch relation.Match {
	case warning.SameNode:
		return main.Node == symptom.Node
	case warning.SameSubject:
		return main.Subject == symptom.Subject
	case warning.SameDisk:
		return main.Node == symptom.Node && (symptom.Subject == "" || symptom.Subject == main.Subject)
	case warning.AboutNode:
		return main.Node == symptom.Subject
	}
	return true
}

func absorbSymptom(main, symptom *health.Warning, copies warning.Texts) {
	symptom.PartOf = main.Key()
	if symptom.Severity == warning.Critical {
		main.Severity = warning.Critical
	}

	// The texts of a peer must not pass for those of another node, least of all its commands. They are put on one
	// line, so that the label covers all of them.
	title, cause := symptom.Title, symptom.Cause
	remedy := symptom.Remedy
	hasSameAuthor := symptom.Node == main.Node && symptom.NodeName == main.NodeName
	if symptom.NodeName != "" && !hasSameAuthor {
		title = labelWithNode(*symptom, title)
		cause = health.JoinLines(cause)
		remedy = "Advice from node " + symptom.NodeName + ", to follow there: " + health.JoinLines(remedy)
	}

	if copies&warning.Title != 0 {
		main.Cause += " " + health.Sentence(title)
	}
	if copies&warning.Cause != 0 {
		main.Cause += " " + cause
	}

	if copies&warning.Remedy != 0 && !strings.Contains(main.Remedy, symptom.Remedy) {
		if symptom.Severity == warning.Note { // it adds to the general advice, but cannot replace it
			main.Remedy = cmp.Or(main.Remedy, main.Spec().GeneralRemedy)
		}
		main.Remedy = strings.TrimPrefix(main.Remedy+"\n"+remedy, "\n")
		main.Actions = slices.Concat(main.Actions, symptom.Actions)
	}
}
