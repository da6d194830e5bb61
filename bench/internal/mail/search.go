//go:build linux

package mail

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"granary/bench/internal/mail/internal/client"
	"granary/bench/report"
)

const (
	searchMessageBytes = 6350 // 127 MB in 20,000 messages
	searchSamples      = 3
	// rareWord occurs in every thousandth message. Its letters are the most common ones.
	rareWord = "threaten"
)

// vocabulary returns invented words with the letter frequencies of English.
func vocabulary() []string {
	const letters = "eeeeeeeeeeeetttttttttaaaaaaaaooooooooiiiiiiinnnnnnnsssssshhhhhhrrrrrrddddllllcccuuummwwffggyyppbvk"
	random, words := rand.New(rand.NewPCG(1, 1)), make([]string, 50_000)
	for i := range words {
		for range 2 + random.IntN(8) {
			words[i] += string(letters[random.IntN(len(letters))])
		}
	}
	return words
}

// generateProse returns a message whose words follow Zipf's law.
func generateProse(words []string, number int) []byte {
	random := rand.New(rand.NewPCG(uint64(number), 2))
	text := fmt.Appendf(nil, "From: alice@example.net\r\nSubject: Message number %d\r\n\r\n", number)
	if number%1000 == 0 {
		text = append(text, rareWord+" "...)
	}
	for len(text) < searchMessageBytes {
		for range 11 {
			rank := int(math.Pow(float64(len(words)), random.Float64()))
			text = append(append(text, words[rank-1]...), ' ')
		}
		text = append(text, "\r\n"...)
	}
	return text
}

// measureSearch records the servers' CPU time for the first and for repeated searches of a rare word.
func (b *benchmark) measureSearch(context.Context) error {
	const batch = 100
	c, err := b.login(false, userAddress(0), "CREATE search")
	if err != nil {
		return err
	}
	defer c.Close()
	words, want := vocabulary(), "* SEARCH"
	for first := 0; first < b.searched; first += batch {
		var command strings.Builder
		for i := first; i < min(first+batch, b.searched); i++ {
			text := generateProse(words, i)
			if fmt.Fprintf(&command, " {%d+}\r\n%s", len(text), text); i%1000 == 0 {
				want += fmt.Sprint(" ", i+1)
			}
		}
		if _, err := c.Do("APPEND search%s", command.String()); err != nil {
			return err
		}
	}
	if _, err := c.Do("SELECT search"); err != nil {
		return err
	}
	times := make([]time.Duration, 1+searchSamples)
	for i := range times {
		if times[i], err = b.searchCPUTime(c, want); err != nil {
			return err
		}
	}
	slices.Sort(times[1:])
	name := fmt.Sprintf("SEARCH BODY in %d messages of 6 kB, ", b.searched)
	b.add(metric{name + "first time, CPU ms", "", ""}, b.setup, report.FormatNumber(report.Millis(times[0])))
	b.add(metric{name + "again, CPU ms", "", ""}, b.setup, report.FormatNumber(report.Millis(times[1+searchSamples/2])))
	return nil
}

// searchCPUTime searches for rareWord, checks the response, and returns the CPU time of all server processes.
func (b *benchmark) searchCPUTime(c *client.IMAP, want string) (time.Duration, error) {
	before, err := b.usage()
	if err != nil {
		return 0, err
	}
	if _, err := timeCommand(c, "SEARCH BODY "+rareWord, want+"\r\n", 1); err != nil {
		return 0, err
	}
	after, err := b.usage()
	return after.CPU - before.CPU, err
}
