package diagnosis

import (
	"slices"
	"strings"
	"testing"

	"granary/core/service/health"
	"granary/core/service/warning"
)

// arrangeWithPeer returns the warnings that people see, given those of this node and those that node lyon-2 has sent.
func arrangeWithPeer(t *testing.T, local, sent health.Warning) health.Warnings {
	c := clusterOf(t, 2, "paris", "lyon")
	var list health.Warnings
	list.Add(local)
	list.ObservedBy(c.Nodes[0].ID.String())

	response := health.PeerWarnings{List: health.Warnings{sent}, IsCurrent: true}
	list = append(list, peerWarnings(c, c.Nodes[1], response, nil, health.ClusterSurvey{})...)
	return slices.DeleteFunc(arrangeWarnings(list, strings.ToUpper), func(w health.Warning) bool {
		return w.PartOf != ""
	})
}

func TestPeerCannotHideLocalWarning(t *testing.T) {
	for name, test := range map[string]struct {
		local string
		sent  health.Warning
		want  []string // severity and title
	}{
		"a duplicate with an unknown severity": {
			local: warning.FsyncOff,
			sent:  health.Warning{Kind: warning.FsyncOff, Severity: "other"},
			want:  []string{"warning local"},
		},
		"a duplicate with a higher severity": {
			local: warning.FsyncOff,
			sent:  health.Warning{Kind: warning.FsyncOff, Severity: warning.Critical},
			want:  []string{"critical node lyon-2: sent", "warning local"},
		},
		"a cause that claims to be a note": {
			local: warning.GCStalled,
			sent:  health.Warning{Kind: warning.NodeOffline, Severity: warning.Note},
			want:  []string{"warning node lyon-2: sent"},
		},
		"fields that only the recipient may set": {
			local: warning.FsyncOff,
			sent:  health.Warning{Kind: warning.FsyncOff, Severity: warning.Normal, PartOf: "a//", Acknowledged: true},
			want:  []string{"warning local"},
		},
		"a warning that claims to be a symptom": {
			local: warning.FsyncOff,
			sent:  health.Warning{Kind: warning.DiskFailed, Severity: warning.Critical, PartOf: "a//"},
			want:  []string{"critical node lyon-2: sent", "warning local"},
		},
		"a note of a newer version": {
			local: warning.FsyncOff,
			sent:  health.Warning{Kind: "newer", Severity: warning.Note},
			want:  []string{"warning local", "note node lyon-2: sent"},
		},
		"a kind and a severity of a newer version": {
			local: warning.FsyncOff,
			sent:  health.Warning{Kind: "newer", Severity: "other"},
			want:  []string{"warning local", "warning node lyon-2: sent"},
		},
	} {
		test.sent.Title = "sent"
		var got []string
		for _, w := range arrangeWithPeer(t, health.Warning{Kind: test.local, Title: "local"}, test.sent) {
			got = append(got, w.Severity+" "+w.Title)
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

// A line break must not let the text of a peer escape from its label.
func TestCopiedTextsNameTheirPeer(t *testing.T) {
	local := health.Warning{Kind: warning.ObjectsUnreadable, Cause: "Local cause.", Remedy: "Local remedy."}
	shown := arrangeWithPeer(t, local, health.Warning{
		Kind:     warning.ObjectsUnreadable,
		Subject:  "other",
		Severity: warning.Critical,
		Title:    "sent\ntitle",
		Cause:    "Sent\ncause.",
		Remedy:   "Wait.\nRun `this`.",
	})

	const wantCause = "Local cause. Node lyon-2: sent title. Sent cause."
	const wantRemedy = "Local remedy.\nAdvice from node lyon-2, to follow there: Wait. Run `this`."
	if len(shown) != 1 || shown[0].Cause != wantCause || shown[0].Remedy != wantRemedy {
		t.Errorf("got %#v", shown)
	}
}

// The lines after the first of a title or a text would look like another warning. Those of a cause and a remedy are
// indented under the title.
func TestTitleAndTextOfPeerHaveOneLine(t *testing.T) {
	const lines = "first\n- second\n!! third"
	shown := arrangeWithPeer(t, health.Warning{Kind: warning.FsyncOff}, health.Warning{
		Kind:   "newer",
		Title:  lines,
		Text:   lines,
		Cause:  lines,
		Remedy: lines,
	})

	const want = "node lyon-2: first second !! third"
	if w := shown[len(shown)-1]; w.Title != want || w.Text != want || w.Cause != lines || w.Remedy != lines {
		t.Errorf("got %#v", w)
	}
}

// No kind is exempt from the label, because a peer chooses the kind as well as the texts.
func TestEveryWarningOfPeerNamesIt(t *testing.T) {
	for _, spec := range warning.All() {
		list := arrangeWarnings(health.Warnings{{
			Kind:     spec.Code,
			NodeName: "lyon-2",
			Title:    "node paris-1 is damaged",
			Text:     "this node is damaged",
		}}, strings.ToUpper)

		w := list[0]
		if w.Title != "node lyon-2: node paris-1 is damaged" || w.Text != "node lyon-2: this node is damaged" {
			t.Errorf("%s: got the title %q and the text %q", spec.Code, w.Title, w.Text)
		}
	}
}

func TestCopiedTitleNamesItsPeerOnce(t *testing.T) {
	inferred := health.Warning{Kind: warning.DiskFull, Node: "id", Cause: "Inferred cause."}
	sent := health.Warning{
		Kind:     warning.NodeNearlyFull,
		Node:     "id",
		NodeName: "lyon-2",
		Title:    "node lyon-2 is 99 % full",
	}
	list := arrangeWarnings(health.Warnings{inferred, sent}, strings.ToUpper)

	const want = "Inferred cause. Node lyon-2 is 99 % full."
	if !slices.ContainsFunc(list, func(w health.Warning) bool { return w.Cause == want }) {
		t.Errorf("got %#v", list)
	}
}
