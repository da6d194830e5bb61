package study

import (
	"bytes"
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// keyBytesMax is the length of the longest key in S3.
const keyBytesMax = 1024

// traceLine is a request of a trace.
type traceLine struct {
	request
	seconds float64 // as in the file
}

// readTrace sets the lines of a group from its CSV file, in the order of their times.
func (s *study) readTrace(v *variant, g *clientGroup) error {
	data, err := v.readInput(s.resolvePath(g.Trace))
	if err != nil {
		return err
	}
	lines, err := s.parseTrace(g, data)
	if err != nil {
		return err
	}
	if len(lines) == 0 {
		return fmt.Errorf("%s has no requests", g.Trace)
	}
	slices.SortStableFunc(lines, func(a, b traceLine) int { return cmp.Compare(a.seconds, b.seconds) })
	s.spreadBursts(g, lines)
	g.lines = lines
	return nil
}

// findTraceOrigin returns the time in a group's trace at which the measured period begins. Traces that begin after the
// study's duration, such as those with Unix times, share the earliest of their times, so that they stay aligned.
func (v *variant) findTraceOrigin(g *clientGroup) float64 {
	isLate := func(g *clientGroup) bool { return len(g.lines) > 0 && g.lines[0].seconds >= v.Duration.Seconds() }
	if !isLate(g) {
		return 0
	}
	origin := g.lines[0].seconds
	for i := range v.Clients {
		if other := &v.Clients[i]; isLate(other) {
			origin = min(origin, other.lines[0].seconds)
		}
	}
	return origin
}

// scheduleTrace turns the lines of a group into its requests. A key that is read before it is written is prefilled.
func (s *study) scheduleTrace(v *variant, g *clientGroup) {
	lines, origin := g.lines, v.findTraceOrigin(g)
	isKnownKey := map[string]bool{}
	for i, line := range lines {
		q, start := line.request, line.seconds-origin
		if start >= v.Duration.Seconds() {
			s.warn("The last %d of the %d requests of %s are not sent, because they begin after the study's duration.",
				len(lines)-i, len(lines), g.Trace)
			break
		}
		q.Start = time.Duration(math.Round(start * float64(time.Second)))
		if (q.Operation == get || q.Operation == head) && !isKnownKey[q.Key] {
			g.prefill = append(g.prefill, request{Clients: g.Name, Operation: put, Key: q.Key, Size: q.Size})
		}
		isKnownKey[q.Key] = true
		g.trace, g.sizes = append(g.trace, q), append(g.sizes, q.Size)
	}
}

// spreadBursts handles a trace whose times are all whole seconds, in ascending order. Regular arrivals spread the
// requests of each second over it.
func (s *study) spreadBursts(g *clientGroup, lines []traceLine) {
	counts := map[float64]int{}
	for _, line := range lines {
		counts[line.seconds]++
	}
	if slices.ContainsFunc(lines, func(line traceLine) bool { return line.seconds != math.Trunc(line.seconds) }) {
		s.require(g.Arrivals == "", "clients", "arrivals has no effect on %s, whose times have fractions", g.Trace)
		return
	}
	if g.Arrivals == "" && len(counts) < len(lines) {
		s.warn(`The times of %s are whole seconds, so its requests begin in bursts. To spread them, set arrivals = `+
			`"regular".`, g.Trace)
	}
	for first := 0; first < len(lines) && g.Arrivals != ""; {
		n := counts[lines[first].seconds]
		for i := range n {
			lines[first+i].seconds += float64(i) / float64(n)
		}
		first += n
	}
}

// parseTrace returns the requests of a CSV file, whose first line names its columns.
func (s *study) parseTrace(g *clientGroup, data []byte) (lines []traceLine, err error) {
	r := newTraceReader(data)
	header, _ := r.Read()
	if len(header) > 0 && strings.HasPrefix(header[0], "sep=") { // a hint for Excel
		header, _ = r.Read()
	}
	columns := map[string]int{}
	for i, name := range header {
		name = strings.ToLower(strings.TrimSpace(name))
		if _, isTaken := columns[name]; isTaken && slices.Contains(traceColumns, name) {
			return nil, fmt.Errorf("%s:1: two columns have the name %s", g.Trace, name)
		}
		columns[name] = i
	}
	for _, name := range traceColumns[:3] {
		if _, ok := columns[name]; !ok {
			return nil, fmt.Errorf("%s:1: a trace must begin with the names of its columns, and %s is missing", g.Trace,
				name)
		}
	}
	isOther := func(name string) bool { return !slices.Contains(traceColumns, name) }
	if _, hasSize := columns["size"]; !hasSize && slices.ContainsFunc(slices.Collect(maps.Keys(columns)), isOther) {
		s.warn("None of the columns of %s is named size, so every value has %d bytes.", g.Trace, sizeMin)
	}

	for {
		record, err := r.Read()
		if errors.Is(err, io.EOF) {
			return lines, nil
		} else if err != nil {
			return nil, fmt.Errorf("%s: %w", g.Trace, err)
		}
		if strings.TrimSpace(strings.Join(record, "")) == "" {
			continue
		}
		number, _ := r.FieldPos(0)
		if len(record) > len(header) {
			return nil, fmt.Errorf("%s:%d: the line has more fields than the first", g.Trace, number)
		}
		fields := map[string]string{}
		for _, name := range traceColumns {
			if i, ok := columns[name]; ok && i < len(record) {
				fields[name] = strings.TrimSpace(record[i])
			}
		}
		line, err := g.parseTraceLine(fields, g.At[len(lines)%len(g.At)], r.Comma)
		if err != nil {
			return nil, fmt.Errorf("%s:%d: %w", g.Trace, number, err)
		}
		lines = append(lines, line)
	}
}

// traceColumns are the columns that a trace may have, of which it needs the first three. Others are ignored.
var traceColumns = []string{"start_s", "operation", "key", "node", "size"}

// newTraceReader returns a reader for the separator that is most frequent in the first line.
func newTraceReader(data []byte) *csv.Reader {
	r := csv.NewReader(bytes.NewReader(data))
	header, _, _ := bytes.Cut(data, []byte("\n"))
	r.Comma = slices.MaxFunc([]rune(",;\t"), func(a, b rune) int {
		return bytes.Count(header, []byte{byte(a)}) - bytes.Count(header, []byte{byte(b)})
	})
	r.FieldsPerRecord, r.TrimLeadingSpace = -1, r.Comma != '\t'
	return r
}

func (g *clientGroup) parseTraceLine(fields map[string]string, node string, separator rune) (l traceLine, err error) {
	start := fields["start_s"]
	if separator != ',' {
		start = strings.Replace(start, ",", ".", 1) // a decimal comma
	}
	if l.seconds, err = strconv.ParseFloat(start, 64); err != nil || !(0 <= l.seconds && l.seconds < math.Inf(1)) {
		return l, fmt.Errorf("start_s is %q, but must be a number of seconds that is not negative", fields["start_s"])
	}
	size, err := parseSize(cmp.Or(fields["size"], "0"))
	l.request = g.newRequest(strings.ToLower(fields["operation"]), fields["key"], max(size, sizeMin))
	l.Node = cmp.Or(fields["node"], node)
	switch {
	case !slices.Contains(g.At, l.Node):
		err = fmt.Errorf("the node %q is not one of %v", l.Node, g.At)
	case !slices.Contains(traceOperations, l.Operation):
		err = fmt.Errorf("the operation %q is not one of %v", l.Operation, traceOperations)
	case fields["key"] == "" || len(l.Key) > keyBytesMax:
		err = fmt.Errorf("the key must have 1 to %d bytes", keyBytesMax-len(g.Prefix)-1)
	}
	return l, err
}
