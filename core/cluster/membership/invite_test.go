package membership

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/lib/rpc"
)

// TestRequestedTokensEndWithTheirRequester checks that the tokens that a member obtained from another one
// survive the issuer's restart, but neither admit a node nor block new tokens once the member is removed.
func TestRequestedTokensEndWithTheirRequester(t *testing.T) {
	w := newTestCluster(t, 3, 6)
	w.form(3)
	issuer := w.machines[0]
	thief := w.machines[3]
	invited := w.machines[4]
	intruder := w.machines[5]
	w.join(thief, thief.gateway())
	var tokens []JoinToken
	w.must(thief, func(ctx context.Context, c *Cluster) error {
		for range tokensMax {
			token, err := methodInvite.Call(ctx, c.endpoint, issuer.env.Self(), &struct{}{})
			if err != nil {
				return err
			}
			tokens = append(tokens, *token)
		}
		return nil
	})
	issuer.env.Kill()
	w.boot(issuer)
	w.run(10 * time.Second)
	w.must(invited, joinWith(tokens[0], invited))
	w.must(issuer, func(ctx context.Context, c *Cluster) error {
		return c.Remover().RemoveEmptyMember(ctx, thief.env.Self())
	})
	if err := w.on(intruder, joinWith(tokens[1], intruder)); !errors.Is(err, rpc.ErrIdentity) {
		t.Errorf("a token of the removed member: %v", err)
	}
	w.token(issuer)
	if n := len(issuer.c.inviter.tokens); n != 1 {
		t.Errorf("%d tokens are outstanding, want only the new one", n)
	}
}
