package telemetry

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"
)

func newLog(t *testing.T, o LogOptions) (*Log, *bytes.Buffer) {
	t.Helper()
	var out bytes.Buffer
	o.Out = &out
	l, err := NewLog(o)
	if err != nil {
		t.Fatal(err)
	}
	return l, &out
}

func TestLogLines(t *testing.T) {
	l, out := newLog(t, LogOptions{Level: "info", JSON: true})
	l.Debug("unseen")
	l.Warn("request failed", "request", "0A", "status", 503, "secret", "hunter2", "Authorization", "hunter2")
	var line map[string]any
	if err := json.Unmarshal(out.Bytes(), &line); err != nil {
		t.Fatalf("%v in %s", err, out)
	}
	for name, want := range map[string]string{
		"level":         "WARN",
		"msg":           "request failed",
		"request":       "0A",
		"status":        "503",
		"secret":        "(hidden)",
		"Authorization": "(hidden)",
	} {
		if got := fmt.Sprint(line[name]); got != want {
			t.Errorf("%s is %s, want %s", name, got, want)
		}
	}
	if _, err := NewLog(LogOptions{Level: "loud"}); err == nil {
		t.Error("level loud was accepted")
	}
}

// TestLogIsRateLimited checks that a flood of one message does not suppress others, and that suppressed lines
// are counted.
func TestLogIsRateLimited(t *testing.T) {
	now := time.Unix(1, 0)
	l, out := newLog(t, LogOptions{Now: func() time.Time { return now }})
	for range logBurst + 7 {
		l.Warn("flood")
	}
	l.Warn("other")
	if got := strings.Count(out.String(), "flood"); got != logBurst {
		t.Errorf("%d lines of a flood, want %d", got, logBurst)
	}
	if !strings.Contains(out.String(), "msg=other") {
		t.Error("the other line was lost")
	}
	out.Reset()
	now = now.Add(logInterval)
	l.Warn("flood")
	l.Warn("flood")
	if got, want := strings.Count(out.String(), "\n"), 1; got != want ||
		!strings.Contains(out.String(), "suppressed=7") {
		t.Errorf("after one interval: %d lines, want %d that tells of 7:\n%s", got, want, out)
	}
	out.Reset()
	l.ReportSuppressed()
	if !strings.Contains(out.String(), "suppressed=1") {
		t.Errorf("Flush wrote %q", out)
	}
}

// A day of refused requests adds at most 20 MB to the log, however large they are. Every line is either written or
// counted, and other messages are not affected.
func TestLogHasDailyBudget(t *testing.T) {
	const messages, rounds = 50, 96
	now := time.Unix(1, 0)
	l, out := newLog(t, LogOptions{JSON: true, Now: func() time.Time { return now }})
	input := strings.Repeat("\x00", 8<<10) // escaping makes it six times as long
	for range rounds {
		now = now.Add(24 * time.Hour / rounds)
		for i := range messages {
			l.Warn(fmt.Sprint("refused ", i), "err", fmt.Errorf("%s: the cause", input))
		}
	}
	l.ReportSuppressed()

	text := out.String()
	lines := strings.Count(text, "the cause")
	for _, rest := range strings.Split(text, `"suppressed":`)[1:] {
		var n int
		fmt.Sscanf(rest, "%d", &n)
		lines += n
	}
	if len(text) > 20e6 || lines != messages*rounds {
		t.Errorf("%d bytes account for %d of %d lines", len(text), lines, messages*rounds)
	}

	out.Reset()
	l.Warn("disk failed", "err", input)
	l.Error("panic", "stack", strings.Repeat("x", 2*messageBytesPerDay))
	if !strings.Contains(out.String(), "disk failed") || out.Len() < 2*messageBytesPerDay {
		t.Errorf("after the flood, a warning and a long error left %d bytes: %.100s", out.Len(), out)
	}
}

func TestLogKindsAreBounded(t *testing.T) {
	l, out := newLog(t, LogOptions{Now: func() time.Time { return time.Unix(1, 0) }})
	for i := range 3 * kindsMax {
		l.Warn(fmt.Sprint("kind ", i))
	}
	if got, most := strings.Count(out.String(), "\n"), kindsMax+logBurst; got > most {
		t.Errorf("%d lines of different kinds, want at most %d", got, most)
	}
}

func scrape(m *Meter) string {
	w := httptest.NewRecorder()
	m.Handler(true).ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	return w.Body.String()
}

func TestMeter(t *testing.T) {
	l, out := newLog(t, LogOptions{})
	m := NewMeter(l)
	m.Count("requests_total", 2, "operation", "Get", "status", "200")
	m.Count("requests_total", 1, "operation", "Get", "status", "200")
	m.Count("requests_total", 1, "operation", "Put", "status", "\xff")
	m.Gauge("depth", 7)
	m.Observe("request_seconds", 0.003, "op", "Get")
	m.RegisterGaugeFunc("asked", func() float64 { return 42 })
	text := scrape(m)
	for _, want := range []string{
		`granary_requests_total{operation="Get",status="200"} 3`, `granary_requests_total{operation="Put",status="` +
			"\uFFFD" + `"} 1`,
		"granary_depth 7", `granary_request_seconds_bucket{op="Get",le="0.005"} 1`,
		`granary_request_seconds_bucket{op="Get",le="0.0025"} 0`, "granary_asked 42", "process_open_fds",
		"go_goroutines",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the metrics lack %s", want)
		}
	}
	if out.Len() > 0 {
		t.Errorf("right use was complained about: %s", out)
	}
}

// TestMeterMisuse checks that misuse is logged once and dropped, and never panics.
func TestMeterMisuse(t *testing.T) {
	for name, use := range map[string]func(*Meter){
		"another kind":      func(m *Meter) { m.Gauge("x", 1, "a", "1") },
		"another label":     func(m *Meter) { m.Count("x", 1, "b", "1") },
		"more labels":       func(m *Meter) { m.Count("x", 1, "a", "1", "b", "2") },
		"no labels":         func(m *Meter) { m.Count("x", 1) },
		"odd labels":        func(m *Meter) { m.Count("y", 1, "a") },
		"odd labels, known": func(m *Meter) { m.Count("x", 1, "a") },
		"a bad name":        func(m *Meter) { m.Count("y \xff", 1) },
		"a bad label":       func(m *Meter) { m.Count("y", 1, "a\xff", "1") },
		"a label twice":     func(m *Meter) { m.Count("y", 1, "a", "1", "a", "2") },
		"backwards":         func(m *Meter) { m.Count("x", -1, "a", "1") },
		"not a number":      func(m *Meter) { m.Count("x", math.NaN(), "a", "1") },
		"a function twice": func(m *Meter) {
			m.RegisterGaugeFunc("f", func() float64 { return 0 })
			m.RegisterGaugeFunc("f", func() float64 { return 0 })
		},
	} {
		t.Run(name, func(t *testing.T) {
			l, out := newLog(t, LogOptions{})
			m := NewMeter(l)
			m.Count("x", 1, "a", "1")
			for range 3 {
				use(m)
			}
			if got := strings.Count(out.String(), "invalid use of a metric"); got != 1 {
				t.Errorf("%d complaints, want 1:\n%s", got, out)
			}
			if text := scrape(m); !strings.Contains(text, `granary_x{a="1"} 1`+"\n") {
				t.Error("the right use was lost")
			}
		})
	}
}

func TestMeterSeriesAreBounded(t *testing.T) {
	l, out := newLog(t, LogOptions{})
	m := NewMeter(l)
	for i := range seriesMax + 10 {
		m.Count("x", 1, "a", fmt.Sprint(i))
	}
	if got := strings.Count(scrape(m), "granary_x{"); got != seriesMax {
		t.Errorf("%d series, want %d", got, seriesMax)
	}
	if got := strings.Count(out.String(), "further series are dropped"); got != 1 {
		t.Errorf("%d complaints, want 1", got)
	}
}

func TestTablesAreBounded(t *testing.T) {
	l, out := newLog(t, LogOptions{})
	m := NewMeter(l)
	rows := seriesMax
	m.RegisterGaugeTable("a", []string{"x", "y"}, func(yield func(string, []float64) bool) {
		for i := range rows {
			if !yield(fmt.Sprint(i), []float64{1, 2}) {
				return
			}
		}
	})
	if scrape(m); out.Len() > 0 {
		t.Errorf("a full table was complained about: %s", out)
	}
	rows++
	for range 2 {
		if got := strings.Count(scrape(m), "granary_y{"); got != seriesMax {
			t.Errorf("%d rows, want %d", got, seriesMax)
		}
	}
	if got := strings.Count(out.String(), "further rows are dropped"); got != 1 {
		t.Errorf("%d complaints, want 1", got)
	}
}

func TestMeterConcurrent(t *testing.T) {
	m := NewMeter(nil)
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for i := range 100 {
				m.Count("x", 1, "a", fmt.Sprint(i%5))
			}
		})
	}
	wg.Wait()
	if text := scrape(m); !strings.Contains(text, `granary_x{a="4"} 160`) {
		t.Errorf("counts were lost:\n%s", text[:min(len(text), 500)])
	}
}

func TestMeterAllocations(t *testing.T) {
	m := NewMeter(nil)
	if n := testing.AllocsPerRun(100, func() { m.Count("x", 1, "a", "b", "c", "d") }); n > 1 {
		t.Errorf("%v allocations per count", n)
	}
}
