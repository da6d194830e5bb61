package replica

import (
	"errors"
	"testing"
)

func TestAllowanceIsRenewedOnlyWithRoom(t *testing.T) {
	for _, test := range []struct {
		space               error
		byOperator, renewed bool
	}{
		{nil, false, true},
		{ErrFull, false, false},
		{ErrFull, true, true},
		{errors.Join(ErrFull, ErrReserveLow), true, false},
	} {
		a := newSpaceAdmission(StoreConfig{CheckSpace: func() error { return test.space }})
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
	a := newSpaceAdmission(StoreConfig{})
	for _, result := range []error{nil, ErrFull} {
		_ = a.refundOnError(func() error { return errors.Join(a.records.charge(100, ErrFull), result) })
		if used := a.records.used.Load(); used != 100 {
			t.Errorf("%d bytes are used after the result %v, want 100", used, result)
		}
	}
}
