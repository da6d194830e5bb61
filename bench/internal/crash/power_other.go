//go:build !linux

package crash

import (
	"context"
	"errors"
	"fmt"
)

// CheckPowerCuts needs the loop devices of Linux.
func CheckPowerCuts(context.Context, Options) error {
	return fmt.Errorf("%w: power cuts need Linux", errors.ErrUnsupported)
}

// CheckHungDisk needs the loop devices of Linux.
func CheckHungDisk(context.Context, Options) error {
	return fmt.Errorf("%w: freezing a disk needs Linux", errors.ErrUnsupported)
}

// CheckPackCompaction is unsupported, like CheckPowerCuts.
func CheckPackCompaction(ctx context.Context, o Options) error { return CheckPowerCuts(ctx, o) }

// CheckDiskErrors needs the loop devices of Linux.
func CheckDiskErrors(context.Context, Options) error {
	return fmt.Errorf("%w: disk errors need Linux", errors.ErrUnsupported)
}

// CheckBackups needs the loop devices of Linux.
func CheckBackups(ctx context.Context, o Options) error { return CheckPowerCuts(ctx, o) }
