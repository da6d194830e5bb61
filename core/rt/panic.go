package rt

import (
	"fmt"
	"runtime/debug"
)

// PanicError is the error for a recovered panic.
type PanicError struct {
	Task  string
	Value any
	Stack []byte
}

func (p *PanicError) Error() string { return fmt.Sprintf("panic in %s: %v", p.Task, p.Value) }

// InjectedPanic is the value of a panic that a test causes on purpose. Any other panic fails a simulation, even if it
// is recovered.
type InjectedPanic string

// String marks the panic as injected, so that tests can also recognize it in a log.
func (p InjectedPanic) String() string { return "injected: " + string(p) }

// Guard calls f and converts a panic into a PanicError, as described for ReportPanic.
func Guard(env Env, name string, f func() error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = ReportPanic(env, name, v)
		}
	}()
	return f()
}

// ReportPanic logs and counts the value v that a deferred function has recovered in the named task. If v is a
// Broken, ReportPanic panics with it again, because the node must stop. Use Guard unless some panics have a meaning,
// as http.ErrAbortHandler does.
func ReportPanic(env Env, name string, v any) *PanicError {
	if b, ok := v.(Broken); ok {
		panic(b)
	}
	p := &PanicError{Task: name, Value: v, Stack: debug.Stack()}
	env.Count("panics_total", 1, "task", name)
	env.Error("panic", "task", name, "value", fmt.Sprint(v), "stack", string(p.Stack))
	env.RecordPanic(p)
	return p
}
