//go:build linux

package compare

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"

	"granary/bench/cluster"
	"granary/bench/internal/dovecot"
	"granary/bench/internal/harness"
	"granary/bench/internal/mail/client"
	"granary/netsim/loopback"
)

// orderCommands lists the commands whose responses are compared, up to their charset.
var orderCommands = []string{"SORT (ARRIVAL)", "SORT (DATE)", "SORT (SIZE)", "SORT (SUBJECT)", "SORT (FROM)",
	"SORT (TO)", "SORT (CC)", "SORT (DISPLAYFROM)", "SORT (DISPLAYTO)", "UID SORT (REVERSE SUBJECT REVERSE DATE)",
	"THREAD ORDEREDSUBJECT", "THREAD REFERENCES"}

// SortMain runs the mail-sort subcommand, which compares the responses of granary and Dovecot to SORT and
// THREAD for random mailboxes, and fails on any difference.
func SortMain(ctx context.Context, h *harness.Harness) (err error) {
	var binary string
	h.GranaryFlag(&binary)
	mailboxes := h.Flags.Int("mailboxes", 40, "of 20 random messages each")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	oracle, err := dovecot.Start(ctx, dovecot.Options{Users: map[string]string{user: password}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, oracle.Close()) }()
	ports, err := loopback.Reserve(1)
	if err != nil {
		return err
	}
	store, _, err := cluster.StartDev(ctx, cluster.Options{
		Binary: binary,
		Folder: h.Dir + "/node",
		Env:    []string{"GRANARY_MAIL_IMAP_LISTEN=" + ports[0]},
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	if err := store.Nodes[0].AddMailUser(ctx, user, password); err != nil {
		return err
	}
	var responses [2][]string
	for i, address := range []string{oracle.IMAP, ports[0]} {
		if responses[i], err = collectOrders(address, *mailboxes); err != nil {
			return err
		}
	}
	different := 0
	for i, theirs := range responses[0] {
		if ours := responses[1][i]; ours != theirs {
			different++
			fmt.Printf("Dovecot %s\ngranary %s\n", theirs, ours)
		}
	}
	if fmt.Printf("%d responses, %d differences\n", len(responses[0]), different); different > 0 {
		return errors.New("the servers order messages differently")
	}
	return nil
}

// collectOrders fills random mailboxes on a server and returns its responses to the orderCommands.
func collectOrders(address string, mailboxes int) (responses []string, err error) {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return nil, err
	}
	c, err := client.Login(conn, user, password)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	for box := range mailboxes {
		for _, command := range []string{"CREATE %d%.0s", "APPEND %d%s", "SELECT %d%.0s"} {
			if _, err := c.Do(command, box, randomConversation(box)); err != nil {
				return nil, err
			}
		}
		for _, command := range orderCommands {
			for _, key := range []string{"ALL", "BODY wanted"} {
				answer, err := c.Do("%s UTF-8 %s", command, key)
				if err != nil {
					return nil, err
				}
				responses = append(responses, fmt.Sprintf("mailbox %d, %s %s: %s", box, command, key,
					strings.TrimSpace(answer)))
			}
		}
	}
	return responses, nil
}

// randomConversation returns the arguments of an APPEND of 20 messages that refer to each other and to missing
// messages.
func randomConversation(seed int) (arguments string) {
	r := rand.New(rand.NewPCG(uint64(seed), 0))
	pick := func(choices ...string) string { return choices[r.IntN(len(choices))] }
	ancestors := []string{"", "", "", ""} // the References field of each message ID
	for len(ancestors) < 30 {
		parent := r.IntN(len(ancestors))
		ancestors = append(ancestors, pick("", fmt.Sprintf("%s <%d@example.org>", ancestors[parent], parent),
			fmt.Sprintf("%s <%d@example.org>", ancestors[parent], parent)))
	}
	for _, id := range r.Perm(len(ancestors))[:20] {
		text := fmt.Sprintf("Message-ID: <%d@example.org>\r\nSubject: %s%s%s\r\n", id,
			pick("", "", "Re: ", "RE[2]: fwd: ", "[list] ", "[list] Re: "),
			pick("Trip", "trip", "Two  words", "=?utf-8?q?=C3=84pfel?=", "Apples", "[Fwd: Pears]", "Pears", "Zoo"),
			pick("", "", " (fwd)"))
		if ancestors[id] != "" {
			text += pick("References:", "References:", "In-Reply-To:") + ancestors[id] + "\r\n"
		}
		if r.IntN(5) > 0 {
			text += fmt.Sprintf("Date: %d Feb 2020 10:00:00 %s\r\n", 1+r.IntN(9), pick("+0000", "-0800"))
		}
		for _, name := range []string{"From", "To", "Cc"} {
			text += pick("", name+": "+pick("", "Zoe ", `"doe, J" `, "=?utf-8?q?=C3=89mile?= ")+
				pick("<a@z.example>", "<B@y.example>", "<c@x.example>, d@x.example")+"\r\n")
		}
		text += "\r\n" + pick("wanted", "wanted", "other") + "\r\n"
		arguments += fmt.Sprintf(` "0%d-Feb-2020 12:00:00 +0000" {%d+}`+"\r\n%s", 1+r.IntN(9), len(text), text)
	}
	return arguments
}
