package telemetry

import (
	"encoding/json"
	"fmt"
	"io"
	"log/syslog"
	"net/http"
	"os"
	"time"

	"gopkg.in/natefinch/lumberjack.v2"

	"granary/core/api/audit"
	"granary/prod/config"
)

// Audit writes a line of JSON for each request. No kind of line is suppressed, as a Log does it. Safe for
// concurrent use.
type Audit struct {
	out io.WriteCloser
	log *Log
}

// OpenAudit opens the file, or connects to the log of the system. Faults while it writes go to log.
func OpenAudit(c config.Audit, log *Log) (*Audit, error) {
	if c.File == config.Syslog {
		out, err := syslog.New(syslog.LOG_AUTHPRIV|syslog.LOG_INFO, "granary")
		if err != nil {
			return nil, fmt.Errorf("audit: %w", err)
		}
		return &Audit{out, log}, nil
	}
	f, err := os.OpenFile(c.File, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("audit: %w", err)
	}
	f.Close()
	out := &lumberjack.Logger{Filename: c.File, MaxSize: int(c.SizeMax >> 20), MaxBackups: c.Keep}
	return &Audit{out, log}, nil
}

// Bounds of a text that a client chose, in bytes. Long lines would let a few requests push all others out of
// the files.
const (
	textMax     = 2 << 10
	strangerMax = 200 // in a refusal without a valid signature, or of one object of many
)

// Write writes an entry. It is an audit.Sink.
func (a *Audit) Write(e audit.Entry) {
	if (!e.Verified || e.Batch) && e.Status >= http.StatusBadRequest {
		e.Clip(strangerMax)
	} else {
		e.Clip(textMax)
	}
	line := json.NewEncoder(a.out) // it writes once
	line.SetEscapeHTML(false)
	err := line.Encode(struct {
		Time string `json:"time"`
		audit.Entry
	}{time.Now().UTC().Format("2006-01-02T15:04:05.000Z"), e})
	if err != nil {
		a.log.Warn("request missing in the audit log", "err", err)
	}
}

// Reopen lets the next entry open the file by its name, in which another program may have put a new one.
func (a *Audit) Reopen() {
	if f, ok := a.out.(*lumberjack.Logger); ok {
		if err := f.Close(); err != nil {
			a.log.Warn("close the audit file", "err", err)
		}
	}
}

// Close closes the file.
func (a *Audit) Close() error { return a.out.Close() }
