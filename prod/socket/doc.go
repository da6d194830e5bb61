// Package socket reads and writes TCP connections with less work for Go's scheduler.
//
// Go takes any system call of more than 20 µs for one that blocks. It wakes another thread, and its monitor
// thread polls every 20 µs for a while. Sockets never block, but sending 64 KiB takes longer than that. So
// these calls are made without telling the scheduler. Waiting, deadlines and Close are those of package net.
package socket
