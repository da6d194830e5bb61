package telemetry

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"granary/core/lib/limit"
	"granary/core/rt"
)

// Rate limits of the log.
const (
	logBurst    = 50                     // lines with the same level and message in a burst
	logInterval = 100 * time.Millisecond // time to refill one token
	kindsMax    = 1024                   // distinct messages tracked; further ones share one token bucket
)

// Daily budgets for the levels info and warn, in bytes. A line uses the budget of its message, or else the shared one,
// so a flood of some messages cannot silence the others.
//
// A budget that was full at the start of a day yields twice its size in that day. Clients can provoke about 30
// different messages, and even 60 would add up to no more than the 20 MB that the monitoring guide promises.
const (
	messageBytesPerDay = 100_000
	sharedBytesPerDay  = 4_000_000
)

// LogOptions configures a Log.
type LogOptions struct {
	// Out receives the log lines. It is required.
	Out io.Writer
	// Level is the minimum level to write: debug, info, warn or error. The default is info.
	Level string
	// JSON writes one JSON object per line instead of text.
	JSON bool
	// Now is the clock for rate limiting. If nil, time.Now is used.
	Now func() time.Time
}

// Log implements rt.Logger. Lines with the same level and message are limited to an initial burst and then
// ten per second. Lines below the level error also have daily budgets, unless the minimum level is debug. The next line
// written reports how many were suppressed. A Log is safe for concurrent use.
type Log struct {
	level  slog.Level
	isJSON bool
	now    func() time.Time
	start  time.Time

	outMu sync.Mutex // separate from mu, so that suppressed lines do not wait for a slow output
	out   io.Writer

	mu          sync.Mutex
	kinds       map[messageKey]*messageLimits
	sharedBytes limit.TokenBucket
}

type messageKey struct {
	level slog.Level
	msg   string
}

// messageLimits is the state of the rate limits of one message.
type messageLimits struct {
	lines, bytes limit.TokenBucket
	suppressed   int
}

// take removes n tokens and returns true, if a bucket has that many. It holds up to capacity tokens, and regains that
// many per period.
func (l *Log) take(b *limit.TokenBucket, n, capacity int, period time.Duration) bool {
	_, ok := b.Take(l.now().Sub(l.start), period/time.Duration(capacity)*time.Duration(n), period, 0)
	return ok
}

var _ rt.Logger = (*Log)(nil)

// redactedKeys lists the attribute keys whose values are never logged.
var redactedKeys = map[string]bool{"secret": true, "token": true, "password": true, "authorization": true}

// NewLog returns a Log. It fails if the level is unknown.
func NewLog(o LogOptions) (*Log, error) {
	l := &Log{out: o.Out, isJSON: o.JSON, now: o.Now, kinds: map[messageKey]*messageLimits{}}
	if l.now == nil {
		l.now = time.Now
	}
	l.start = l.now()
	if o.Level != "" {
		if err := l.level.UnmarshalText([]byte(o.Level)); err != nil {
			return nil, fmt.Errorf("log level %q: %w", o.Level, err)
		}
	}
	return l, nil
}

// Debug implements rt.Logger.
func (l *Log) Debug(msg string, kv ...any) { l.write(slog.LevelDebug, msg, kv) }

// Info implements rt.Logger.
func (l *Log) Info(msg string, kv ...any) { l.write(slog.LevelInfo, msg, kv) }

// Warn implements rt.Logger.
func (l *Log) Warn(msg string, kv ...any) { l.write(slog.LevelWarn, msg, kv) }

// Error implements rt.Logger.
func (l *Log) Error(msg string, kv ...any) { l.write(slog.LevelError, msg, kv) }

func (l *Log) write(level slog.Level, msg string, kv []any) {
	if level < l.level {
		return
	}
	limits, suppressed, ok := l.allowLine(messageKey{level, msg})
	if !ok {
		return
	}

	hasBudget := level < slog.LevelError && l.level > slog.LevelDebug
	if hasBudget {
		kv = truncateValues(kv)
	}
	if suppressed > 0 {
		kv = append(kv[:len(kv):len(kv)], "suppressed", suppressed)
	}
	line := l.formatLine(level, msg, kv...)
	if !hasBudget || l.allowBytes(limits, len(line), suppressed) {
		l.writeLine(line)
	}
}

// truncateValues returns a copy of kv in which long strings and errors, which may quote a request, lack their middle.
// The end is kept because an error ends with its cause.
func truncateValues(kv []any) []any {
	kv = slices.Clone(kv)
	for i, value := range kv {
		switch value.(type) {
		case string, error:
			if text := fmt.Sprint(value); len(text) > fieldLenMax {
				kv[i] = text[:fieldLenMax/2] + "..." + text[len(text)-fieldLenMax/2:]
			}
		}
	}
	return kv
}

// formatLine returns a line as it would be written, so that the budgets count its exact size.
func (l *Log) formatLine(level slog.Level, msg string, kv ...any) []byte {
	opts := &slog.HandlerOptions{
		Level: l.level,
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if redactedKeys[strings.ToLower(a.Key)] {
				a.Value = slog.StringValue("(hidden)")
			}
			return a
		},
	}

	var line bytes.Buffer
	var h slog.Handler = slog.NewTextHandler(&line, opts)
	if l.isJSON {
		h = slog.NewJSONHandler(&line, opts)
	}
	slog.New(h).Log(context.Background(), level, msg, kv...)
	return line.Bytes()
}

func (l *Log) writeLine(line []byte) {
	l.outMu.Lock()
	defer l.outMu.Unlock()
	_, _ = l.out.Write(line) // there is nowhere to report an error
}

// allowBytes reports whether a daily budget has room for a line of the given size. If not, it counts the line as
// suppressed, together with the earlier ones that the line would have reported.
func (l *Log) allowBytes(limits *messageLimits, size, suppressed int) bool {
	const day = 24 * time.Hour
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.take(&limits.bytes, size, messageBytesPerDay, day) || l.take(&l.sharedBytes, size, sharedBytesPerDay, day) {
		return true
	}
	limits.suppressed += suppressed + 1
	return false
}

// allowLine returns the limits of a message, how many of its lines were suppressed since the last one written, and
// whether the limit of lines per second allows another.
func (l *Log) allowLine(k messageKey) (_ *messageLimits, suppressed int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.kinds[k] == nil && len(l.kinds) >= kindsMax {
		k = messageKey{}
	}
	a := l.kinds[k]
	if a == nil {
		a = &messageLimits{}
		l.kinds[k] = a
	}

	if !l.take(&a.lines, 1, logBurst, logBurst*logInterval) {
		a.suppressed++
		return a, 0, false
	}
	suppressed, a.suppressed = a.suppressed, 0
	return a, suppressed, true
}

// ReportSuppressed logs the number of suppressed lines that have not been reported yet. Call it before the process
// exits.
func (l *Log) ReportSuppressed() {
	l.mu.Lock()
	total := 0
	for _, a := range l.kinds {
		total += a.suppressed
		a.suppressed = 0
	}
	l.mu.Unlock()
	if total > 0 {
		l.writeLine(l.formatLine(slog.LevelWarn, "log lines were suppressed", "suppressed", total))
	}
}

// LineWriter returns a writer for packages that log plain text, such as net/http. Each write becomes a
// warning with the message msg.
func (l *Log) LineWriter(msg string) io.Writer { return lineWriter{l, msg} }

type lineWriter struct {
	log *Log
	msg string
}

// Write logs p as one line. It truncates long text, which may contain client input.
func (w lineWriter) Write(p []byte) (int, error) {
	w.log.Warn(w.msg, "text", strings.TrimSpace(string(p[:min(len(p), fieldLenMax)])))
	return len(p), nil
}
