package imap

// A user with a quota has a single quota root (RFC 9208), named by the empty string. Other users have no
// quota root.

func toKiB(bytes int64) int64 { return (bytes + 1023) / 1024 }

func (s *session) sendQuota(used, quota int64) {
	s.out.writeLine(`* QUOTA "" (STORAGE %d %d)`, toKiB(used), toKiB(quota))
}

func parseGetQuota(p *parser) commandFunc {
	root := p.expectSpace().readAstring()
	return func(s *session) error {
		used, quota, err := s.account.Usage(s.ctx)
		switch {
		case err != nil:
			return err
		case root != "" || quota == 0:
			return statusNo("NONEXISTENT", "There is no such quota root.")
		}
		s.sendQuota(used, quota)
		return nil
	}
}

func parseGetQuotaRoot(p *parser) commandFunc {
	name := p.expectSpace().readMailboxName()
	return func(s *session) error {
		used, quota, err := s.account.Usage(s.ctx)
		switch {
		case err != nil:
			return err
		case quota == 0:
			s.out.writeLine("* QUOTAROOT %s", s.formatMailboxName(name))
		default:
			s.out.writeLine(`* QUOTAROOT %s ""`, s.formatMailboxName(name))
			s.sendQuota(used, quota)
		}
		return nil
	}
}

func parseSetQuota(p *parser) commandFunc {
	p.expectSpace().readAstring()
	p.expectSpace().readOptions(func(string) bool {
		p.expectSpace().readNumber(63)
		return true
	})
	return func(*session) error { return statusNo("NOPERM", "Only the operator can set quotas.") }
}
