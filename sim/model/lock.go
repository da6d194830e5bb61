package model

import "time"

// Day is the unit of a default retention.
const Day = 24 * time.Hour

// Mode is the mode of a retention.
type Mode string

// The retention modes.
const (
	Governance Mode = "GOVERNANCE"
	Compliance Mode = "COMPLIANCE"
)

// Lock is the retention and the legal hold of a version. The zero value protects nothing.
type Lock struct {
	Mode  Mode          `json:"mode,omitempty"`
	Until time.Duration `json:"until,omitempty"`
	Hold  bool          `json:"hold,omitempty"`
}

// retains reports whether the retention binds a request of the bucket's owner.
func (l Lock) retains(now time.Duration, bypass bool) bool {
	return l.Until > now && (l.Mode == Compliance || (l.Mode == Governance && !bypass))
}

// checkNewLock returns the code with which a request fails because of the lock that it sets, if it does.
func (x *execution) checkNewLock() (code string) {
	setsLock := x.r.Lock != Lock{} || x.r.Kind == PutRetention || x.r.Kind == PutLegalHold
	switch {
	case setsLock && !x.ObjectLock.Enabled:
		return InvalidRequest
	case x.r.Lock.Mode != "" && x.r.Lock.Until <= x.env.Now:
		return InvalidArgument
	}
	return ""
}

// withDefaultRetention returns the lock of a new version. A run is much shorter than a day, so the date of a default
// retention is given in whole days from its start.
func (x *execution) withDefaultRetention(l Lock) Lock {
	if l.Mode == "" && x.ObjectLock.Mode != "" {
		l.Mode, l.Until = x.ObjectLock.Mode, time.Duration(x.ObjectLock.Days)*Day
	}
	return l
}
