package applycmd

import (
	"errors"
	"testing"
)

func TestFailedRepetitionHoldsUpNoChange(t *testing.T) {
	errOffline, isRevoked := errors.New("too many nodes are offline"), false
	p := applyPlan{steps: []applyStep{
		{do: func() error { return errOffline }, isRepetition: true},
		{do: func() error { isRevoked = true; return nil }},
	}}
	if err := p.executeAndPrint(Apply{Yes: true}); !errors.Is(err, errOffline) || !isRevoked {
		t.Errorf("error %v, change applied: %v", err, isRevoked)
	}
}
