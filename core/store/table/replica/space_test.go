package replica

import (
	"errors"
	"testing"

	"granary/core/rt"
	"granary/core/store/space"
	"granary/sim/sched"
)

func TestAllowanceIsRenewedOnlyWithRoom(t *testing.T) {
	env := sched.New(sched.Options{}).NewEnv(rt.NodeID{1}, "node")
	for _, test := range []struct {
		space               error
		byOperator, renewed bool
	}{
		{nil, false, true},
		{ErrFull, false, false},
		{ErrFull, true, true},
		{errors.Join(ErrFull, ErrReserveLow), true, false},
	} {
		check := func() error { return test.space }
		a := &spaceAdmission{node: space.New(space.Config{Env: env, CheckDiskReserve: check})}
		if err := a.records.charge(AllowanceBytes, ErrFull); err != nil {
			t.Fatal(err)
		}
		_ = a.checkFreeSpace(false)
		if test.byOperator {
			a.renewAllowances()
		}
		if err := a.records.charge(1, ErrFull); (err == nil) != test.renewed {
			t.Errorf("%+v: %v", test, err)
		}
	}
}

func TestRollbackRefundsAllowance(t *testing.T) {
	a := &spaceAdmission{}
	for _, result := range []error{nil, ErrFull} {
		_ = a.refundOnError(func() error { return errors.Join(a.records.charge(100, ErrFull), result) })
		if used := a.records.used.Load(); used != 100 {
			t.Errorf("%d bytes are used after the result %v, want 100", used, result)
		}
	}
}
