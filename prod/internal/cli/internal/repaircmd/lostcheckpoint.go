package repaircmd

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"strings"
	"time"

	"granary/core/service/loss"
)

// lostCheckpointHeader is the format of the first line of a checkpoint file, which names the node. Each further line is
// a loss.Page, as written by formatCheckpointLine. The last page is never saved, so that only the node can declare
// the list complete.
const lostCheckpointHeader = "granary lost list checkpoint 1 of node %s\n"

// lostPageFunc returns the page of the lost data at a cursor.
type lostPageFunc func(cursor string) (loss.Page, error)

// lostCheckpoint is a file with the pages that a listing has received. It needs no sync, because the listing can
// continue after any of its lines.
type lostCheckpoint struct {
	file  *os.File
	saved *bufio.Reader // nil once all saved pages have been returned
	size  int64         // of the header and the saved pages that have been returned, in bytes
	fetch lostPageFunc
	// savedAt is when an earlier listing last wrote the file, or zero if the file is new.
	savedAt time.Time
}

// openLostCheckpoint opens or creates a checkpoint file. It refuses a file with any other content.
func openLostCheckpoint(path, nodeID string, fetch lostPageFunc) (*lostCheckpoint, error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return nil, errors.Join(fmt.Errorf("the checkpoint %s is not a regular file", path), err, file.Close())
	}

	wantHeader, savedAt := fmt.Sprintf(lostCheckpointHeader, nodeID), info.ModTime()
	header, err := io.ReadAll(io.LimitReader(file, int64(len(wantHeader))))
	if err == nil && len(header) == 0 {
		savedAt = time.Time{}
		_, err = file.WriteString(wantHeader)
	} else if err == nil && string(header) != wantHeader {
		err = fmt.Errorf("%s is not a checkpoint of granary lost list on this node: name a new file", path)
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &lostCheckpoint{
		file:    file,
		saved:   bufio.NewReader(file),
		size:    int64(len(wantHeader)),
		fetch:   fetch,
		savedAt: savedAt,
	}, nil
}

// nextPage returns the saved pages in their order, and then fetches and saves further ones.
func (c *lostCheckpoint) nextPage(cursor string) (page loss.Page, err error) {
	if c.saved != nil {
		line, err := c.saved.ReadString('\n')
		if err != nil && !errors.Is(err, io.EOF) {
			return page, err
		}
		_, text, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		isIntact := line == formatCheckpointLine([]byte(text))
		if isIntact && json.Unmarshal([]byte(text), &page) == nil && page.Next != "" {
			c.size += int64(len(line))
			return page, nil
		}

		// The listing continues before a line that is incomplete or damaged.
		c.saved = nil
		if err := c.file.Truncate(c.size); err != nil {
			return page, err
		}
	}

	page, err = c.fetch(cursor)
	if err != nil {
		return page, err
	}
	if page.Next == "" {
		return page, nil
	}
	text, err := json.Marshal(page)
	if err != nil {
		return page, err
	}
	_, err = c.file.WriteString(formatCheckpointLine(text))
	return page, err
}

// formatCheckpointLine prefixes the JSON text of a page with its checksum. A damaged cursor could otherwise make the
// listing skip lost objects.
func formatCheckpointLine(text []byte) string {
	return fmt.Sprintf("%08x %s\n", crc32.ChecksumIEEE(text), text)
}
