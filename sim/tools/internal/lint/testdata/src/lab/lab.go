// Package lab is in another module.
package lab

func start(f func()) {
	go f() // want `go statement`
}
