package rpc

import (
	"errors"
	"testing"

	"granary/core/lib/errcode"
)

var (
	errEarly = errcode.Register("test.early", errors.New("early"))
	errLate  = errcode.Register("test.late", errors.New("late"))
	errOwn   = errcode.Register("rpc.test", errors.New("own"))
)

func TestErrorCodePrecedence(t *testing.T) {
	for want, err := range map[string]error{
		"test.early": errors.Join(errLate, errEarly),
		"rpc.test":   errors.Join(errEarly, errOwn),
	} {
		if got := toWireError(err).code; got != want {
			t.Errorf("code %q, want %q", got, want)
		}
	}
}
