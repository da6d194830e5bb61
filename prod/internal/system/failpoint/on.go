//go:build failpoints

package failpoint

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"

	"github.com/pingcap/failpoint"
)

// Every is a special failpoint whose callback receives the name of every failpoint that is reached.
const Every = "every"

var errnos = map[string]error{"EIO": syscall.EIO, "ENOSPC": syscall.ENOSPC}

// Pass evaluates the named failpoint and returns the error that it injects, if any. The failpoint's value is
// either an errno name such as EIO or the text of the error. Names have the form package/point.
func Pass(name string) error {
	failpoint.Call(Every, name)
	v, err := failpoint.Eval(name)
	if err != nil {
		return nil // the failpoint is disabled
	}
	text := fmt.Sprint(v)
	if err = errnos[text]; err == nil {
		err = errors.New(text)
	}
	return &fs.PathError{Op: "failpoint", Path: name, Err: err}
}
