//go:build linux

package mail

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"granary/bench/internal/mail/internal/client"
	"granary/bench/parallel"
	"granary/bench/report"
)

// lmtpConnections is the number of concurrent connections used to measure the delivery rate. Postfix opens up
// to 20.
const lmtpConnections = 20

func (b *benchmark) dialLMTP() (*client.LMTP, error) {
	conn, err := b.dial(false, lmtp)
	if err != nil {
		return nil, err
	}
	return client.NewLMTP(conn)
}

// measureDeliveryLatency delivers messages one at a time through the first node, while a session waits in
// IDLE on the last node.
func (b *benchmark) measureDeliveryLatency(context.Context) error {
	sender, err := b.dialLMTP()
	if err != nil {
		return err
	}
	defer sender.Close()
	reader, err := b.login(true, userAddress(0), "SELECT INBOX")
	if err != nil {
		return err
	}
	defer reader.Close()
	var told []time.Duration
	err = b.measureLatency(metric{"LMTP, ms", "10", "330"}, b.samples, func(i int) (time.Duration, error) {
		if err := reader.StartIdle(); err != nil {
			return 0, err
		}
		text, began := generateMessage(i), time.Now()
		if err := sender.Deliver(userAddress(0), text); err != nil {
			return 0, err
		}
		accepted := time.Now()
		exists := fmt.Sprintf("* %d EXISTS\r\n", i+1)
		_, _, err := reader.ReadUntil(func(answer string) bool { return answer == exists })
		if told = append(told, time.Since(accepted)); err == nil {
			err = reader.EndIdle()
		}
		return accepted.Sub(began), err
	})
	if err == nil {
		b.addLatencies(metric{"new mail told by IDLE, ms after LMTP's answer", "20", "200"}, told)
	}
	return err
}

// measureDeliveryRate delivers to all users through the first node, as fast as it accepts messages.
func (b *benchmark) measureDeliveryRate(context.Context) error {
	connections := make([]*client.LMTP, lmtpConnections)
	for i := range connections {
		c, err := b.dialLMTP()
		if err != nil {
			return err
		}
		defer c.Close()
		connections[i] = c
	}
	before, errBefore := b.usage()
	var count atomic.Int64
	users, began := len(b.userPasswords()), time.Now()
	err := parallel.All(lmtpConnections, func(i int) (err error) {
		for err == nil && time.Since(began) < b.load {
			err = connections[i].Deliver(userAddress(i%users), generateMessage(1000+int(count.Add(1))))
		}
		return err
	})
	took, n := time.Since(began), float64(count.Load())
	after, errAfter := b.usage()
	if err := errors.Join(err, errBefore, errAfter); err != nil {
		return err
	}
	b.add(metric{"deliveries a second", "400; three nodes: 150", ""}, b.setup, report.FormatNumber(n/took.Seconds()))
	b.add(metric{"CPU of a delivery, ms", "", ""}, b.setup, report.FormatNumber(report.Millis(after.CPU-before.CPU)/n))
	return nil
}

// measureIdleMemory measures the memory used by a TLS connection that is in IDLE on INBOX, with and without
// COMPRESS.
func (b *benchmark) measureIdleMemory(ctx context.Context) error {
	if b.setup == "three" || b.setup == "sites" { // the result would be the same as for a single node
		return nil
	}
	for _, compress := range []bool{false, true} {
		if err := b.dropCaches(ctx, eagerGC); err != nil {
			return err
		}
		each, err := b.bytesPerIdleConn(ctx, compress)
		if err != nil {
			return err
		}
		r := metric{"idle connection with TLS, KiB", "64", ""}
		if compress {
			r = metric{"idle connection with TLS and COMPRESS, KiB", "110", ""}
		}
		b.add(r, b.setup, report.FormatNumber(each/1024))
	}
	return nil
}

// bytesPerIdleConn returns the memory used per idle connection. One connection per user is opened beforehand,
// so that the cost of loading the account is excluded.
func (b *benchmark) bytesPerIdleConn(ctx context.Context, compress bool) (float64, error) {
	users := len(b.userPasswords())
	var before int64
	for i := range users + b.connections {
		var err error
		if i == users {
			if before, err = b.memoryUsage(ctx); err != nil {
				return 0, err
			}
		}
		c, err := b.login(false, userAddress(i%users))
		if err != nil {
			return 0, err
		}
		defer c.Close()
		if compress {
			err = c.EnableCompression()
		}
		if err == nil {
			_, err = c.Do("SELECT INBOX")
		}
		if err := errors.Join(err, c.StartIdle()); err != nil {
			return 0, err
		}
	}
	after, err := b.memoryUsage(ctx)
	return float64(after-before) / float64(b.connections), err
}
