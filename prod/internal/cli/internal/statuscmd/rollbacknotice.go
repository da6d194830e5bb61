package statuscmd

// RollbackNotice follows every command that takes the users and access keys back in time for good.
const RollbackNotice = `
All people are signed out, and open invitations have ended. Other recent revocations may be undone:
deleted access keys, share links, admin tokens and users, removed permissions, and old secrets,
passwords and passkeys may work again. Review them, and repeat each revocation that is missing:

  granary key list, granary key delete KEY, granary key rotate KEY --overlap 0s
  granary share list, granary share delete LINK
  granary token list, granary token delete NAME
  granary user list, granary user delete NAME, granary user invite NAME --revoke
  granary bucket info BUCKET, granary bucket deny BUCKET --key KEY
`
