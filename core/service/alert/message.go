package alert

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/service/health"
)

// messageTextMax is the size in bytes beyond which a message's text only counts further alerts. ntfy turns a text
// of more than 4096 bytes into an attachment.
const messageTextMax = 3800

// Message is one notification. A webhook receives it as JSON, and other services its title and text.
type Message struct {
	// Title is one short line of ASCII.
	Title string `json:"title"`
	Text  string `json:"text"`
	// Alerts lists the new warnings, and then the resolved ones. It is empty in a test message.
	Alerts []Alert `json:"alerts"`
}

// Alert reports that a warning has appeared or cleared. Its text is the one with which it appeared.
type Alert struct {
	health.Warning
	// Observer is the name of the node that raised the warning.
	Observer string    `json:"observer"`
	Raised   time.Time `json:"raised"`
	// Resolved is the zero time while the warning lasts.
	Resolved time.Time `json:"resolved,omitzero"`
}

// newMessage returns the message that reports the latest change of each record.
func newMessage(batch ledger) Message {
	var raised, resolved []Alert
	for _, r := range batch.All() {
		c := r.Change.Value
		a := Alert{Warning: c.Warning, Observer: c.Observer, Raised: c.Raised.Time()}
		if c.Active {
			raised = append(raised, a)
		} else {
			a.Resolved = r.Change.Stamp.Time()
			resolved = append(resolved, a)
		}
	}

	var parts []string
	if len(raised) > 0 {
		parts = append(parts, "warning: "+summarizeKinds(raised))
	}
	if len(resolved) > 0 {
		parts = append(parts, "resolved: "+summarizeKinds(resolved))
	}

	m := Message{Title: "granary " + strings.Join(parts, "; "), Alerts: slices.Concat(raised, resolved)}
	for i, a := range m.Alerts {
		paragraph := a.describe()
		if len(m.Text)+len(paragraph) > messageTextMax {
			m.Text += fmt.Sprintf("%d more: see granary status.", len(m.Alerts)-i)
			break
		}
		m.Text += paragraph + "\n\n"
	}
	m.Text = strings.TrimSpace(m.Text)
	return m
}

// shortenText returns the text of a warning in at most textMax bytes. The cause, which may quote a long error, is
// shortened first. The remedy loses only whole sentences or alternatives, so that no command is cut off or parted from
// its caveat.
func shortenText(w health.Warning) string {
	const (
		causeMin = 150
		ellipsis = "..."
		more     = " For more, run `granary status`."
	)
	excess := len(w.JoinFields()) - textMax
	if excess <= 0 {
		return w.JoinFields()
	}
	if len(w.Cause) > causeMin+len(ellipsis) {
		kept := max(causeMin, len(w.Cause)-excess-len(ellipsis)-len(more))
		w.Cause = strings.ToValidUTF8(w.Cause[:kept], "") + ellipsis
	}

	// Even a complete remedy refers to the status, because the cause may have listed what its command will delete.
	text := w.JoinFields()
	if len(text)+len(more) <= textMax {
		return text + more
	}
	text = text[:textMax-len(more)]
	if end := max(strings.LastIndex(text, ". "), strings.LastIndex(text, "; or ")); end >= 0 {
		text = text[:end] + "."
	}
	return text + more
}

// summarizeKinds names the kinds of up to three alerts, and counts the others.
func summarizeKinds(alerts []Alert) string {
	var kinds []string
	for _, a := range alerts {
		// The title becomes a header of a mail or an HTTP request, and the kind may come from another node.
		kinds = append(kinds, strings.Map(func(r rune) rune {
			if r < 'a' || r > 'z' {
				return ' '
			}
			return r
		}, fmt.Sprintf("%.30s", a.Kind)))
	}
	kinds = slices.Compact(kinds)
	if len(kinds) > 3 {
		return fmt.Sprintf("%s and %d more", strings.Join(kinds[:3], ", "), len(kinds)-3)
	}
	return strings.Join(kinds, ", ")
}

func (a Alert) describe() string {
	const layout = "2006-01-02 15:04 UTC"
	if a.Resolved.IsZero() {
		return fmt.Sprintf("Warning from node %s, %s:\n%s", a.Observer, a.Raised.Format(layout),
			health.Sentence(a.Text))
	}
	return fmt.Sprintf("Resolved after %v. Node %s had reported, %s:\n%s", a.Resolved.Sub(a.Raised).Round(time.Second),
		a.Observer, a.Raised.Format(layout),
		health.Sentence(a.Text))
}
