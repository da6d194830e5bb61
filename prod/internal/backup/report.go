package backup

import (
	"encoding/json"
	"fmt"
	"sync"

	"granary/prod/internal/backup/repository"
)

// Summary is the part of a run's report that is listed without opening the run.
type Summary struct {
	Format   int        `json:"format"`
	Versions int64      `json:"versions"` // including delete markers
	Items    int64      `json:"k2v_items"`
	Messages int64      `json:"messages"`
	Bytes    int64      `json:"bytes"`
	Excluded Exclusions `json:"excluded,omitzero"`
	// Partial and PartialItems name the buckets whose versions or K2V items could not be listed to their end.
	Partial      []string `json:"partial_buckets,omitempty"`
	PartialItems []string `json:"partial_k2v_buckets,omitempty"`
	// Verified describes the share of the saved packs that the run has verified. It is zero if that was switched off.
	Verified repository.Verification `json:"verified,omitzero"`
	// Shrunk lists the buckets that have lost most of their contents since the previous run.
	Shrunk []Shrinkage `json:"shrunk,omitempty"`
	// AllowLocal is set if this run or an earlier one had CreateOptions.AllowLocal.
	AllowLocal bool `json:"allow_local,omitempty"`
	// Job has the settings of the scheduled job that has made the run. It is nil for other runs.
	Job *JobSettings `json:"job,omitempty"`
}

// SummaryOf decodes the summary of a run. Errors: ErrFormat.
func SummaryOf(run repository.Run) (s Summary, err error) {
	if err := json.Unmarshal(run.Summary, &s); err != nil || s.Format != formatVersion {
		return s, fmt.Errorf("run %d: %w", run.Number, ErrFormat)
	}
	return s, nil
}

// Report describes what a run contains, and how it differs from the previous one.
type Report struct {
	Summary
	Buckets []*BucketReport `json:"buckets"`
	Mail    *MailReport     `json:"mail,omitempty"` // nil if the run has no mail
	// Unsaved describes what the run could not read, and Losses what the cluster has lost since an earlier run. Either
	// makes the run incomplete.
	Unsaved Messages `json:"unsaved"`
	Losses  Messages `json:"losses"`
	Notes   Messages `json:"notes"`
	// Nested lists the folders in which the files of another backup were left out.
	Nested []Selector `json:"nested_backups,omitempty"`
}

// BucketReport describes one bucket in a run.
type BucketReport struct {
	Name     string `json:"name"`
	Versions int64  `json:"versions"` // including delete markers
	Bytes    int64  `json:"bytes"`    // of all versions
	// Objects counts keys. One that gets a delete marker is removed, and any other change to its versions changes it.
	Objects Changes `json:"objects"`
	Items   Changes `json:"k2v_items"`
	// Deleted is set if the bucket no longer existed at the end of the run. It is not restored.
	Deleted bool `json:"deleted,omitempty"`
	// Mail is set if the bucket holds mail, which the counts do not include.
	Mail bool `json:"mail,omitempty"`
}

// MailReport describes the mail in a run.
type MailReport struct {
	Users    int     `json:"users"`
	Messages Changes `json:"messages"`
	Bytes    int64   `json:"bytes"`
}

// Changes counts objects, items or messages, and their differences from the previous run.
type Changes struct {
	Total   int64 `json:"total"`
	Added   int64 `json:"added"`
	Changed int64 `json:"changed"`
	Removed int64 `json:"removed"`
}

func (c *Changes) count(existed, exists, differs bool) {
	if exists {
		c.Total++
	}
	switch {
	case exists && !existed:
		c.Added++
	case existed && !exists:
		c.Removed++
	case differs:
		c.Changed++
	}
}

// messagesMax is the number of texts that Messages keeps.
const messagesMax = 1000

// Messages counts messages for the user, and keeps the first ones.
type Messages struct {
	Count int      `json:"count"`
	First []string `json:"first,omitempty"`

	mu sync.Mutex
}

// Addf adds a message. It is safe for concurrent use.
func (m *Messages) Addf(format string, args ...any) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.Count++
	if len(m.First) < messagesMax {
		m.First = append(m.First, fmt.Sprintf(format, args...))
	}
}
