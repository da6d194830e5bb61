//go:build !linux

package study

import (
	"context"
	"errors"

	"granary/sim/testbed"
)

var errNeedsLinux = errors.New("real processes need Linux")

func (*study) prepareRealMode(context.Context) (string, error) { return "", errNeedsLinux }

func (*study) runProcesses(context.Context, *variant, uint64) (*run, error) {
	return nil, errNeedsLinux
}

func playRole(map[string]testbed.OpenFunc) {}
