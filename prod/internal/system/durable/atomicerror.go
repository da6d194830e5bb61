package durable

import "sync/atomic"

// AtomicError holds an error that outlasts its operation, such as a failed sync. The zero value holds nil.
type AtomicError struct{ atomic.Pointer[error] }

// Set replaces the error. To keep the first one instead, use CompareAndSwap with nil.
func (e *AtomicError) Set(err error) { e.Store(&err) }

// Get returns the error, or nil if there is none.
func (e *AtomicError) Get() error {
	if err := e.Load(); err != nil {
		return *err
	}
	return nil
}
