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
	"granary/prod/internal/config"
)

// AuditLog writes one line of JSON per request. Unlike Log, it is not rate-limited. It is safe for concurrent
// use.
type AuditLog struct {
	out io.WriteCloser
	log *Log
}

// OpenAuditLog opens the audit log file or connects to syslog. Later write errors are reported to log.
func OpenAuditLog(c config.Audit, log *Log) (*AuditLog, error) {
	if c.File == config.Syslog {
		out, err := syslog.New(syslog.LOG_AUTHPRIV|syslog.LOG_INFO, "granary")
		if err != nil {
			return nil, fmt.Errorf("audit: %w", err)
		}
		return &AuditLog{out, log}, nil
	}
	f, err := os.OpenFile(c.File, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("audit: %w", err)
	}
	f.Close()
	out := &lumberjack.Logger{Filename: c.File, MaxSize: int(c.MaxSize >> 20), MaxBackups: c.Keep}
	return &AuditLog{out, log}, nil
}

// Maximum lengths of client-controlled fields, in bytes. Without them, a few long requests could rotate all
// other entries out of the audit log.
const (
	fieldLenMax       = 2 << 10
	deniedFieldLenMax = 200 // for a denied request without a valid signature, or a denied object in a batch
)

// Write appends an entry to the audit log. It is an audit.Sink.
func (a *AuditLog) Write(e audit.Entry) {
	if (!e.Verified || e.Batch) && e.Status >= http.StatusBadRequest {
		e.Truncate(deniedFieldLenMax)
	} else {
		e.Truncate(fieldLenMax)
	}
	line := json.NewEncoder(a.out) // Encode issues a single Write
	line.SetEscapeHTML(false)
	err := line.Encode(struct {
		Time string `json:"time"`
		audit.Entry
	}{time.Now().UTC().Format("2006-01-02T15:04:05.000Z"), e})
	if err != nil {
		a.log.Warn("cannot write to the audit log; entry lost", "err", err)
	}
}

// Reopen closes the file so that the next entry opens it again by name. Call it after external log rotation.
func (a *AuditLog) Reopen() {
	if f, ok := a.out.(*lumberjack.Logger); ok {
		if err := f.Close(); err != nil {
			a.log.Warn("cannot close the audit log", "err", err)
		}
	}
}

// Close closes the file.
func (a *AuditLog) Close() error { return a.out.Close() }
