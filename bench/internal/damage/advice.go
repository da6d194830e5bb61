//go:build linux

package damage

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"granary/core/service/verify"
)

// advice is a refusal to start or a warning.
type advice struct {
	machine             *machine
	code, subject, text string // code is empty for a refusal that lacks one
	isRefusal           bool
}

func (a advice) namesSalvage() bool { return strings.Contains(a.text, "granary salvage") }

var codeLine = regexp.MustCompile(`(?m)^Code: ([a-z-]+)$`)

// codeNoCluster stands for the status of a node that advises granary init or granary join.
const codeNoCluster = "no-cluster"

// harmlessWarnings are those that an undamaged cluster has too. The last one appears if the machine is busy, because
// pings are then late.
var harmlessWarnings = map[string]bool{"single-replica": true, "backup-missing": true, "link-lossy": true}

// collectAdvice returns the refusals and then the warnings of the last poll.
func (t *trial) collectAdvice() []advice {
	var refusals, warnings []advice
	for _, m := range t.machines {
		if m.refusal != "" {
			a := advice{machine: m, text: m.refusal, isRefusal: true}
			if match := codeLine.FindStringSubmatch(m.refusal); match != nil {
				a.code = match[1]
			}
			refusals = append(refusals, a)
		}
		if m.status == nil {
			continue
		}
		if m.status.Cluster == nil {
			warnings = append(warnings, advice{machine: m, code: codeNoCluster, text: m.status.NotReadyReason})
		}
		for _, w := range m.status.Warnings {
			if !harmlessWarnings[w.Kind] && isOwnWarning(m.status, w.Node) {
				warnings = append(warnings, advice{machine: m, code: w.Kind, subject: w.Subject, text: w.Text})
			}
		}
	}
	return append(refusals, warnings...)
}

// checkStatuses returns nil if all nodes are healthy and have no warnings.
func (t *trial) checkStatuses() error {
	if list := t.collectAdvice(); len(list) > 0 {
		return fmt.Errorf("%s says [%s] %s", list[0].machine.Name, list[0].code, list[0].text)
	}
	for _, m := range t.machines {
		if m.status == nil {
			return fmt.Errorf("%s does not respond", m.Name)
		}
		if !m.isHealthy() {
			return fmt.Errorf("%s is %v, without a warning", m.Name, m.status.Health)
		}
	}
	return nil
}

// checkRecovered returns nil if the cluster is in order, and has all copies of all required objects.
func (t *trial) checkRecovered(ctx context.Context) error {
	m := t.damaged[0]
	if err := t.checkStatuses(); err != nil || t.recovered {
		return err
	}
	if err := t.checkServed(ctx, m); err != nil {
		return err
	}
	report, err := m.verifyAll(ctx)
	if err != nil {
		return fmt.Errorf("cannot verify: %w", err)
	}
	if report.Verdict != verify.Intact {
		return fmt.Errorf("the result of granary verify is %s", report.Verdict)
	}
	if err := m.putProbe(ctx); err != nil {
		return fmt.Errorf("a PUT fails: %w", err)
	}
	t.recovered = true
	return nil
}

const (
	// A remedy is tried several times, at growing intervals, because it may have to wait for another node or for
	// the garbage collection of a corrupt block.
	attemptsMax     = 10
	attemptInterval = 5 * time.Second
)

// followAdvice checks rule 3: it applies one remedy after another, until the cluster has recovered.
func (t *trial) followAdvice(ctx context.Context) error {
	t.salvaged = objects{}
	attempts := map[string][]time.Time{}
	var fault, lastFailure error
	for acted := true; acted; {
		acted, t.lastAction = false, time.Now()
		_ = t.await(ctx, patience, func() error {
			if m := t.damaged[0]; m.isReady() && (t.isNewCluster || !t.hasAllObjects()) {
				if err := t.uploadSalvaged(ctx, m); err != nil {
					lastFailure = err
				}
				_ = t.checkServed(ctx, m) // some advice is followed only once everything is back
			}
			if fault = t.checkRecovered(ctx); fault == nil {
				return nil
			}

			for _, a := range t.collectAdvice() {
				key, remedy := a.machine.Name+a.code+a.subject, t.chooseRemedy(a)
				earlier := attempts[key]
				isExhausted := remedy == nil || len(earlier) == attemptsMax
				if a.isRefusal && isExhausted {
					return nil // waiting cannot help
				}
				pause := time.Duration(len(earlier)) * attemptInterval
				if isExhausted || (len(earlier) > 0 && time.Since(earlier[len(earlier)-1]) < pause) {
					continue
				}

				t.logf("following the advice of %s: [%s] %s", a.machine.Name, a.code, a.text)
				if err := remedy(ctx, a); err != nil {
					lastFailure = fmt.Errorf("the remedy for %s failed: %w", a.code, err)
					t.logf("%v", lastFailure)
				}
				if !slices.Contains(t.Remedies, a.code) {
					t.Remedies = append(t.Remedies, a.code)
				}
				attempts[key] = append(earlier, time.Now())
				acted = true
				t.recovered = false
				return nil
			}
			return fault
		})
		// A migration waits two minutes for a node that has been replaced.
		acted = acted || (fault != nil && t.isMovingData() && time.Since(t.began) < 6*patience)
	}
	t.logState()
	if fault != nil {
		if names := t.required.notIn(t.served); len(names) > 0 {
			fault = errors.Join(fault, fmt.Errorf("the node was not seen to serve %s", describeNames(names)))
		}
		t.violate(3, "no advice leads to a recovery: %v", errors.Join(lastFailure, fault))
		return nil
	}

	// The baseline would prove nothing if salvage overlooked what a node can read.
	t.Served = len(t.served.current())
	if names := t.served.current().notIn(t.required); len(names) > 0 {
		t.violate(3, "salvage did not find %s, which the node serves", describeNames(names))
	}
	return nil
}
