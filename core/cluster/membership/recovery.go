package membership

import (
	"bytes"
	"context"
	"fmt"
	"strings"

	"granary/core/layout"
)

// abandonedChoiceTimeout is how long a version accepted by this voter may remain undecided before this node
// completes the decision itself. A live proposer announces the result sooner.
const abandonedChoiceTimeout = 2 * decideTimeout

// layoutRegisterKey returns the key of the Paxos register that decides a layout version.
func layoutRegisterKey(version uint64) string { return fmt.Sprintf("layout/%d", version) }

// IsLayoutRegister reports whether a Paxos register decides a layout version. A replacement store must vote on those
// before it is in sync, because LearnChosenLayout may need its vote. See paxos.Config.IsLayout.
func IsLayoutRegister(key string) bool { return strings.HasPrefix(key, "layout/") }

// finishAbandonedLayoutDecision completes the decision on the next version in the background, if this voter accepted
// a proposal long ago and never learned the outcome. If the proposer crashed after the version was chosen, no
// node would otherwise learn of it until the next ApplyStaged. Only the gossip loop calls it.
func (l *LayoutChanger) finishAbandonedLayoutDecision(doc document) {
	accepted := l.acceptedVersion(doc)
	switch now := l.env.Now(); {
	case accepted == nil:
		l.undecidedSince = 0
	case l.undecidedSince == 0:
		l.undecidedSince = now
	case now-l.undecidedSince >= abandonedChoiceTimeout:
		l.undecidedSince = now
		l.group.Go("cluster finish", func(ctx context.Context) error {
			version, err := l.decideAndInstall(ctx, accepted)
			if err != nil {
				l.env.Debug("a version that this node accepted is not decided yet", "err", err)
				return nil
			}
			l.env.Info("this node completed a layout decision that its proposer had abandoned", "version",
				version.Number)
			return nil
		})
	}
}

// acceptedVersion returns the last proposal for the next version that this node accepted. It returns nil if
// there is none or a migration is still running.
func (l *LayoutChanger) acceptedVersion(doc document) *layout.Version {
	if doc.Layout == nil || doc.Migrating() {
		return nil
	}
	v, err := l.readAcceptedVersion(doc)
	if err != nil {
		l.env.Warn("the layout version that this node accepted cannot be read", "err", err)
	}
	return v
}

// readAcceptedVersion returns the last proposal for the next version that this node accepted, or nil.
func (l *LayoutChanger) readAcceptedVersion(doc document) (*layout.Version, error) {
	var raw []byte
	register := layoutRegisterKey(doc.NewestNumber() + 1)
	err := l.agreement.ScanAccepted(register, func(key string, value []byte) bool {
		if key == register {
			raw = bytes.Clone(value)
		}
		return key < register
	})
	if err != nil {
		return nil, err
	}
	if raw == nil {
		return nil, nil
	}
	return layout.OpenVersion(raw)
}
