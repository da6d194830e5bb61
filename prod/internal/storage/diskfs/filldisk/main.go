// Command filldisk writes many tiny blocks to the block directory of a stopped node, so that it has the directory or
// index entries of a much larger store. It is a part of "make bench-harddisk", which cannot import package diskfs.
//
// The blocks have no records in the metadata store, and are not synced. Do not use it on a store that matters.
//
// Usage:
//
//	filldisk DIRECTORY COUNT
package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strconv"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/sched"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "filldisk:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) != 2 {
		return errors.New("usage: filldisk DIRECTORY COUNT")
	}
	count, err := strconv.ParseUint(args[1], 10, 64)
	if err != nil {
		return err
	}
	if _, err := os.Stat(args[0]); err != nil { // Open would create a new disk
		return err
	}

	opts := diskfs.Options{Root: args[0], NoSync: true, UsePacks: true}
	disk, err := diskfs.Open(sched.New(rt.NodeID{}, sched.Options{}), opts)
	if err != nil {
		return err
	}
	for n := uint64(0); n < count && err == nil; n++ {
		content := binary.BigEndian.AppendUint64(nil, n)
		stored := append(content, 0) // the trailer of an uncompressed block
		err = disk.Write(context.Background(), block.HashOf(content), stored)
	}
	return errors.Join(err, disk.Close())
}
