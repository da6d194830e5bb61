package mail

import (
	"context"
	"fmt"
	"net/http"
	"strconv"

	"granary/core/api/k2v"
	"granary/core/api/k2v/client"
)

// accountFormat determines the encodings that may be written to a user's bucket. The cluster's feature level
// does not suffice, because an older server may run outside the cluster. See "Formats" in DESIGN.md.
type accountFormat uint16

const (
	// formatInitial has the encodings of version 0.1.
	formatInitial accountFormat = 1
	// formatConditional commits every claim conditionally; see logRow.Conditional.
	formatConditional accountFormat = 2
	// formatMax is the highest format that this build supports.
	formatMax = formatConditional

	// formatConditionalLevel is the feature level from which no node can return to a version without
	// formatConditional.
	formatConditionalLevel = 8
)

// levelObserver sends a server's K2V requests, and notes the feature level that the responses report.
type levelObserver struct {
	*server
	next client.HTTPDoer
}

// Do implements client.HTTPDoer.
func (o levelObserver) Do(r *http.Request) (*http.Response, error) {
	resp, err := o.next.Do(r)
	if err != nil {
		return nil, err
	}
	if level, err := strconv.Atoi(resp.Header.Get(k2v.FeatureLevelHeader)); err == nil {
		o.lock.Lock()
		defer o.lock.Unlock()
		o.featureLevel = max(o.featureLevel, level)
	}
	return resp, nil
}

// clusterFormat returns the highest format that the cluster is known to allow.
func (s *server) clusterFormat() accountFormat {
	s.lock.Lock()
	defer s.lock.Unlock()
	if s.featureLevel >= formatConditionalLevel {
		return formatConditional
	}
	return formatInitial
}

// upgradeFormat raises the account's format if the cluster allows a higher one, and returns the format. It needs no
// password, and is a single conditional write, which any number of servers may attempt and repeat.
func (u *user) upgradeFormat(ctx context.Context) (accountFormat, error) {
	p, err := u.recentProfile(ctx)
	if err != nil {
		return 0, err
	}
	format := u.clusterFormat()
	if p.Format >= format {
		return p.Format, nil
	}
	err = u.updateProfile(ctx, func(p *profile) error {
		p.Format = max(p.Format, format)
		return nil
	})
	u.env.Sometimes("mail format raised", err == nil)
	return format, err
}

// decodeProfile decodes a stored profile. A nil value decodes to the zero profile.
//
// Errors: ErrUnsupported, ErrDamaged.
func decodeProfile(value []byte) (profile, error) {
	p, err := decodeUnencrypted[profile](value, kindProfile)
	if err == nil && value != nil && (p.Format < formatInitial || p.Format > formatMax) {
		return profile{}, fmt.Errorf("%w: the account has format %d, but this version supports %d to %d: use the "+
			"version of granary that wrote it", ErrUnsupported, p.Format, formatInitial, formatMax)
	}
	return p, err
}
