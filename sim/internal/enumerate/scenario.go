package enumerate

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Call identifies the RPCs of one method from one node to another. From equals To if a node calls itself.
type Call struct{ Method, From, To string }

// Message identifies the request or the reply of one RPC in a run.
type Message struct {
	Call
	// Number counts the requests of the Call from 1, in order of arrival since the first step. It is 0 in the zero
	// Message, which identifies none.
	Number int
	Reply  bool
}

// String returns a text such as "reply 2 of table.paxos a>b".
func (m Message) String() string {
	kind := "request"
	if m.Reply {
		kind = "reply"
	}
	return fmt.Sprintf("%s %d of %s %s>%s", kind, m.Number, m.Method, m.From, m.To)
}

func parseMessage(text string) (m Message, err error) {
	if words := strings.Fields(text); len(words) == 5 {
		m.Method, m.Reply = words[3], words[0] == "reply"
		m.Number, _ = strconv.Atoi(words[1])
		m.From, m.To, _ = strings.Cut(words[4], ">")
	}
	if m.Number < 1 || m.From == "" || m.To == "" || m.String() != text {
		return m, fmt.Errorf(`message %q: want "request N of METHOD FROM>TO" or "reply N of METHOD FROM>TO"`, text)
	}
	return m, nil
}

// The actions that a Player performs itself. The simulated system defines all others.
const (
	// Hold delays its message until the next Release, or until the faults are healed.
	Hold = "hold"
	// Drop loses its message. As on a real network, that also breaks the connections between the two nodes.
	Drop = "drop"
	// Release delivers the messages that are being held.
	Release = "release"
)

// Step is a request, a fault or a repair.
type Step struct {
	Action string
	// At is the message at which the step happens. If it is zero, the step follows the previous such step.
	At Message
}

// IsPlaced reports whether the step happens at a message.
func (s Step) IsPlaced() bool { return s.At != Message{} }

// String returns the step as a line of a scenario.
func (s Step) String() string {
	if s.IsPlaced() {
		return s.Action + " at " + s.At.String()
	}
	return s.Action
}

// Scenario determines one run.
type Scenario struct {
	Setup string // describes the cluster and its initial state, in the words of the simulated system
	Steps []Step
}

// With returns a copy of the scenario with further steps, of which the first is placed at a message unless at is zero.
func (s Scenario) With(at Message, actions ...string) Scenario {
	s.Steps = slices.Clone(s.Steps)
	for _, action := range actions {
		s.Steps = append(s.Steps, Step{Action: action, At: at})
		at = Message{}
	}
	return s
}

// String returns the setup and the steps, each on its own line.
func (s Scenario) String() string {
	lines := []string{s.Setup}
	for _, step := range s.Steps {
		lines = append(lines, step.String())
	}
	return strings.Join(lines, "\n")
}

// Parse reads the text of a scenario. Semicolons may stand for line breaks, and lines that start with # are comments.
// It does not check the setup or the actions of the simulated system.
func Parse(text string) (s Scenario, err error) {
	var lines []string
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(line, "#") {
			lines = append(lines, strings.Split(line, ";")...)
		}
	}
	for _, line := range lines {
		line = strings.Join(strings.Fields(line), " ")
		if line == "" || s.Setup == "" {
			s.Setup += line
			continue
		}
		action, at, placed := strings.Cut(line, " at ")
		step := Step{Action: action}
		if placed {
			if step.At, err = parseMessage(at); err != nil {
				return s, err
			}
		}
		switch {
		case !placed && (action == Hold || action == Drop):
			return s, fmt.Errorf(`step %q needs a message: append "at MESSAGE"`, line)
		case action == Drop && step.At.From == step.At.To:
			return s, fmt.Errorf("step %q: a call of a node to itself cannot be lost", line)
		}
		s.Steps = append(s.Steps, step)
	}
	if s.Setup == "" {
		return s, errors.New("the scenario is empty")
	}
	return s, nil
}
