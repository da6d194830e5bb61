package telemetry

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"time"

	"granary/core/rt"
)

// Rate limits of the log.
const (
	logBurst    = 50                     // lines with the same level and message in a burst
	logInterval = 100 * time.Millisecond // time to refill one token
	kindsMax    = 1024                   // distinct messages tracked; further ones share one token bucket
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
// ten per second; the next line written reports how many were suppressed. It is safe for concurrent use.
type Log struct {
	slog  *slog.Logger
	level slog.Level
	now   func() time.Time

	mu    sync.Mutex
	kinds map[messageKey]*tokenBucket
}

type messageKey struct {
	level slog.Level
	msg   string
}

// tokenBucket rate-limits one log message. Its state is the time at which the bucket is full again.
type tokenBucket struct {
	fullAt     time.Time
	suppressed int
}

var _ rt.Logger = (*Log)(nil)

// redactedKeys lists the attribute keys whose values are never logged.
var redactedKeys = map[string]bool{"secret": true, "token": true, "password": true, "authorization": true}

// NewLog returns a Log. It fails if the level is unknown.
func NewLog(o LogOptions) (*Log, error) {
	l := &Log{now: o.Now, kinds: map[messageKey]*tokenBucket{}}
	if l.now == nil {
		l.now = time.Now
	}
	if o.Level != "" {
		if err := l.level.UnmarshalText([]byte(o.Level)); err != nil {
			return nil, fmt.Errorf("log level %q: %w", o.Level, err)
		}
	}

	opts := &slog.HandlerOptions{Level: l.level, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if redactedKeys[strings.ToLower(a.Key)] {
			a.Value = slog.StringValue("(hidden)")
		}
		return a
	}}

	var h slog.Handler = slog.NewTextHandler(o.Out, opts)
	if o.JSON {
		h = slog.NewJSONHandler(o.Out, opts)
	}
	l.slog = slog.New(h)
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
	suppressed, ok := l.allowLine(messageKey{level, msg})
	if !ok {
		return
	}
	if suppressed > 0 {
		kv = append(kv[:len(kv):len(kv)], "suppressed", suppressed)
	}
	l.slog.Log(context.Background(), level, msg, kv...)
}

// allowLine reports whether the rate limit allows a line, and how many lines with the same key were
// suppressed since the last one written.
func (l *Log) allowLine(k messageKey) (suppressed int, ok bool) {
	now := l.now()
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.kinds[k]
	if a == nil {
		if len(l.kinds) >= kindsMax {
			k = messageKey{}
		}
		a = l.kinds[k]
		if a == nil {
			a = &tokenBucket{}
			l.kinds[k] = a
		}
	}

	if a.fullAt.Before(now) {
		a.fullAt = now
	}
	if a.fullAt.Sub(now) > (logBurst-1)*logInterval {
		a.suppressed++
		return 0, false
	}

	a.fullAt = a.fullAt.Add(logInterval)
	suppressed, a.suppressed = a.suppressed, 0
	return suppressed, true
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
		l.slog.Warn("log lines were suppressed", "suppressed", total)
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
