package identity

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"net/url"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/store/internal/global"
	"granary/core/store/table/replica"
)

// Limits on identity providers.
const (
	ProvidersMax     = 8
	issuerBytesMax   = 512
	providerBytesMax = 64 << 10 // of the encoded row, most of which is a fixed JWKS
)

// Errors related to identity providers.
var (
	ErrNoSuchProvider  = errors.New("no such identity provider")
	ErrInvalidProvider = errors.New("invalid identity provider")
)

// Provider is an OpenID Connect provider that the cluster trusts.
type Provider struct {
	// Issuer is the provider's URL, exactly as it appears in tokens. It identifies the provider.
	Issuer string `cbor:"1,keyasint"`
	Name   string `cbor:"2,keyasint"`
	// Audience is required in tokens that assume a role. If it is empty, the provider cannot be used for that.
	Audience string `cbor:"3,keyasint,omitempty"`
	// ClientID enables sign-in to the console, for at most one provider. The next three fields belong to it.
	ClientID      string   `cbor:"4,keyasint,omitempty"`
	ClientSecret  string   `cbor:"5,keyasint,omitempty"`
	Scopes        []string `cbor:"6,keyasint,omitempty"`
	UsernameClaim string   `cbor:"7,keyasint,omitempty"`
	// JWKS holds fixed signing keys. If it is empty, nodes fetch the keys from the provider.
	JWKS string `cbor:"8,keyasint,omitempty"`
}

// String returns the provider's name, so that logging a Provider does not reveal its secret.
func (p Provider) String() string { return p.Name }

var kindProvider = codec.Register(0x57, 1, "identity provider row")

// providerRow is a row of the provider table. Its sort key is the issuer, and its value is nil after deletion.
type providerRow struct {
	State crdt.LWW[*Provider] `cbor:"1,keyasint"`
	// Reserved is like keyRow.Reserved.
	Reserved hlc.Stamp `cbor:"2,keyasint,omitempty"`
}

// Join implements crdt.Lattice.
func (p providerRow) Join(o providerRow) providerRow {
	return providerRow{State: p.State.Join(o.State), Reserved: max(p.Reserved, o.Reserved)}
}

// MaxStamp implements global.TimestampedRow.
func (p providerRow) MaxStamp() hlc.Stamp { return max(p.State.Stamp, p.Reserved) }

// validate checks a provider, also against the others of the cluster.
func (p Provider) validate(all []Provider) error {
	var faults []error
	refuse := func(wrong bool, format string, args ...any) {
		if wrong {
			faults = append(faults, fmt.Errorf("%w: %s", ErrInvalidProvider, fmt.Sprintf(format, args...)))
		}
	}

	refuse(CheckIdentityName(p.Name) != nil, "%v", CheckIdentityName(p.Name))
	refuse(!isIssuerURL(p.Issuer), "the issuer %.100q must be an https URL without credentials, query or fragment; "+
		"http is allowed only on a loopback address", p.Issuer)
	refuse(p.Audience == p.ClientID, "want an audience, a client ID or both, and they must differ")
	encoded, err := codec.Marshal(p)
	refuse(err != nil || len(encoded) > providerBytesMax, "its fields must be text of at most %d bytes in total",
		providerBytesMax)
	others := 0
	for _, o := range all {
		if o.Issuer != p.Issuer {
			others++
			refuse(o.Name == p.Name, "the name %s belongs to %s", p.Name, o.Issuer)
			refuse(o.ClientID != "" && p.ClientID != "", "people already sign in with %s", o.Name)
		}
	}
	refuse(others >= ProvidersMax, "a cluster can have at most %d providers", ProvidersMax)
	return errors.Join(faults...)
}

func isIssuerURL(issuer string) bool {
	u, err := url.Parse(issuer)
	if err != nil {
		return false
	}
	if len(issuer) > issuerBytesMax || u.Host == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		return false
	}
	address, _ := netip.ParseAddr(u.Hostname())
	if u.Scheme == "http" {
		return address.IsLoopback() || u.Hostname() == "localhost"
	}
	return u.Scheme == "https"
}

// Providers stores the OpenID Connect providers that the cluster trusts. It is safe for concurrent use.
type Providers struct {
	*dependencies
	table replica.Table[providerRow]
	cache *global.RowCache[providerRow]
}

// Put adds a provider, or replaces the one with the same issuer. It does not check the JWKS.
//
// Errors: ErrInvalidProvider; *quorum.Error.
func (ps *Providers) Put(ctx context.Context, p Provider) error {
	if err := ps.tables.AwaitLease(ctx); err != nil {
		return err
	}
	all, err := ps.List()
	if err != nil {
		return err
	}
	if err := p.validate(all); err != nil {
		return err
	}
	row, stamp, err := global.ReadForChange(ctx, ps.global, ps.table, "provider", p.Issuer)
	if err != nil {
		return err
	}

	row.Reserved = stamp // see reserveStamp
	if err := global.Write(ctx, ps.global, ps.table, p.Issuer, row); err != nil {
		return err
	}
	return global.Write(ctx, ps.global, ps.table, p.Issuer,
		providerRow{State: crdt.LWW[*Provider]{Stamp: stamp, Value: &p}})
}

// Delete removes a provider. Within table.LeaseDuration, the sessions and group memberships that its tokens
// established stop counting. The trust rules that name it are kept.
//
// Errors: ErrNoSuchProvider; *quorum.Error.
func (ps *Providers) Delete(ctx context.Context, issuer string) error {
	row, stamp, err := global.ReadForChange(ctx, ps.global, ps.table, "provider", issuer)
	if err != nil {
		return err
	}
	if row.MaxStamp() != 0 { // also completes an interrupted deletion
		err = global.Write(ctx, ps.global, ps.table, issuer,
			providerRow{State: crdt.LWW[*Provider]{Stamp: stamp}})
	}
	if err == nil && row.State.Value == nil {
		err = fmt.Errorf("provider %.100q: %w", issuer, ErrNoSuchProvider)
	}
	return err
}

// Get looks up a provider in this node's copy, under the lease.
//
// Errors: ErrNoSuchProvider; quorum.ErrUnavailable.
func (ps *Providers) Get(ctx context.Context, issuer string) (Provider, error) {
	if err := ps.tables.AwaitLease(ctx); err != nil {
		return Provider{}, err
	}
	if len(issuer) <= issuerBytesMax {
		row, err := global.ReadLocal(ps.global, ps.table, issuer)
		if err != nil {
			return Provider{}, err
		}
		if row.State.Value != nil {
			return *row.State.Value, nil
		}
	}
	return Provider{}, fmt.Errorf("provider %.100q: %w", issuer, ErrNoSuchProvider)
}

// List returns the providers in this node's copy, sorted by issuer.
func (ps *Providers) List() (all []Provider, err error) {
	err = global.ScanLocal(ps.global, ps.table, "", func(_ string, row providerRow) {
		if row.State.Value != nil {
			all = append(all, *row.State.Value)
		}
	})
	return all, err
}
