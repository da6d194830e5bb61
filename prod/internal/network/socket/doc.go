// Package socket reduces the Go scheduler's overhead for reads and writes on TCP connections.
//
// The runtime treats any system call longer than 20 µs as blocking: it wakes another thread, and its monitor
// thread polls every 20 µs for a while. Non-blocking sockets never block, but sending 64 KiB takes longer
// than 20 µs. This package therefore issues reads and writes as raw system calls, which bypass the scheduler.
// Polling, deadlines and Close are still handled by package net.
package socket
