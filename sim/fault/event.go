package fault

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Event is one planned fault: its kind, target, start time, duration and magnitude.
type Event struct {
	At   time.Duration // offset from the start of the plan
	Kind Kind
	// On is the affected machine or zone. To is the destination zone of a fault on a path between two zones.
	On, To string
	// For is the fault's duration; 0 means permanent, that is, until Injector.HealAll.
	For time.Duration
	// Amount is a count or a duration in nanoseconds, depending on the kind.
	Amount int64
	// Aimed delays the fault from At until a node reaches a rare state (see rt.Env.Sometimes), and directs it at
	// that node instead of On, unless the fault is destructive or a layout change.
	Aimed bool
}

// String formats the event as a plan line that Parse accepts.
func (e Event) String() string {
	s := fmt.Sprintf("%v %s %s", e.At, e.Kind, e.On)
	if e.Aimed {
		s = fmt.Sprintf("%v aimed %s %s", e.At, e.Kind, e.On)
	}
	if e.To != "" {
		s += ">" + e.To
	}
	if f, _ := e.Kind.lookupInfo(); f.amount == duration {
		s += fmt.Sprintf(" %v", time.Duration(e.Amount))
	} else if f.amount == number {
		s += fmt.Sprintf(" %d", e.Amount)
	}
	if e.For == 0 {
		return s + " for good"
	}
	return fmt.Sprintf("%s for %v", s, e.For)
}

// Parse parses a plan line. The error identifies the invalid field.
func Parse(line string) (e Event, err error) {
	parseError := func(format string, args ...any) (Event, error) {
		return Event{}, fmt.Errorf("fault %q: %s", line, fmt.Sprintf(format, args...))
	}
	words := strings.Fields(line)
	if e.Aimed = len(words) > 1 && words[1] == "aimed"; e.Aimed {
		words = slices.Delete(words, 1, 2)
	}
	if len(words) < 5 || words[len(words)-2] != "for" {
		return parseError("want AFTER [aimed] KIND ON[>TO] [AMOUNT] for HOW-LONG")
	}
	if e.At, err = time.ParseDuration(words[0]); err != nil || e.At < 0 {
		return parseError("%q is not a non-negative duration", words[0])
	}
	e.Kind = Kind(words[1])
	f, ok := e.Kind.lookupInfo()
	if !ok {
		return parseError("there is no kind %q", words[1])
	}
	e.On, e.To, ok = strings.Cut(words[2], ">")
	if ok != (f.target == zonePair) || e.On == "" || (ok && e.To == "") {
		return parseError("%q is not what a %s hits", words[2], e.Kind)
	}
	if last := words[len(words)-1]; last != "good" {
		if e.For, err = time.ParseDuration(last); err != nil || e.For <= 0 {
			return parseError("%q is not a positive duration", last)
		}
	}
	amounts := words[3 : len(words)-2]
	if want := f.amount != none; len(amounts) > 1 || (len(amounts) == 1) != want {
		return parseError("%d amounts", len(amounts))
	}
	switch f.amount {
	case duration:
		var d time.Duration
		d, err = time.ParseDuration(amounts[0])
		e.Amount = int64(d)
	case number:
		e.Amount, err = strconv.ParseInt(amounts[0], 10, 64)
	}
	if err != nil {
		return parseError("%q is no amount", amounts[0])
	}
	return e, nil
}
