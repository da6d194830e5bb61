//go:build !linux

package main

import (
	"context"
	"errors"
)

func (o *options) checkClusters(context.Context) ([]result, string, error) {
	return nil, "", errors.New("the emulated network needs Linux: use -endpoints to check a store that is running")
}
