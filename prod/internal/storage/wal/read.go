package wal

import (
	"errors"
	"fmt"
	"os"

	"granary/prod/internal/system/durable"
)

// ErrUnreadable means that the drive cannot read a part of a log that may hold records. They may be intact.
var ErrUnreadable = errors.New("a part of the write-ahead log cannot be read")

// logFile is the content of one file of a log.
type logFile struct {
	content []byte // has zeros in place of the unreadable pages
	// unreadable maps the offset of each unreadable page to its error.
	unreadable map[int64]error
}

// pageSize is the unit in which the kernel reads, and so the least that a bad sector takes with it.
var pageSize = int64(os.Getpagesize())

// readAt reads from a file of a log. Tests replace it to imitate bad sectors.
var readAt = (*os.File).ReadAt

// readLogFile reads all pages of a file that the drive delivers. A clean stop removes the files of a log, so a missing
// one counts as empty.
//
// Errors: those of the file system, except for read errors of single pages.
func readLogFile(dir durable.Dir, path string) (logFile, error) {
	f, err := dir.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return logFile{}, nil
	}
	if err != nil {
		return logFile{}, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return logFile{}, err
	}

	file := logFile{content: make([]byte, info.Size())}
	n, err := readAt(f, file.content, 0)
	if !durable.IsReadError(err) {
		return file, err
	}

	durable.ReadSinglePages(f)
	file.unreadable = map[int64]error{}
	for offset := int64(n) / pageSize * pageSize; offset < info.Size(); offset += pageSize {
		page := file.content[offset:min(offset+pageSize, info.Size())]
		if _, err := readAt(f, page, offset); durable.IsReadError(err) {
			clear(page)
			file.unreadable[offset] = err
		} else if err != nil {
			return file, err
		}
	}
	return file, nil
}

// checkReadable returns ErrUnreadable unless all bytes from one offset up to another have been read.
func (f logFile) checkReadable(from, to int64) error {
	for page := from / pageSize * pageSize; page < to; page += pageSize {
		if err := f.unreadable[page]; err != nil {
			return fmt.Errorf("%w, at offset %d: %w", ErrUnreadable, page, err)
		}
	}
	return nil
}
