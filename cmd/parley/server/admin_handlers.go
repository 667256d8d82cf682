package server

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/transport"
)

// adminHandlers returns the handlers of all actions that package adminapi declares.
func (v *server) adminHandlers() []adminHandler {
	return []adminHandler{
		handle(adminapi.GetStatus, v.getStatus),
		handle(adminapi.TransferLeadership, v.transferLeadership),
		handle(adminapi.AddMember, v.addMember),
		handle(adminapi.RemoveMember, v.removeMember),
		handle(adminapi.ListUnapplied, v.listUnapplied),
		handle(adminapi.Upgrade, v.upgradeState),
		handle(adminapi.Drain, v.drainNode),

		handle(adminapi.GetBackupOrigin, v.getBackupOrigin),
		handle(adminapi.RecordBackup, v.recordBackup),

		handle(adminapi.GetCertificate, v.certificateStatus),
		handle(adminapi.GetChains, v.certificateChains),
		handle(adminapi.UploadCertificate, v.uploadCertificate),
		handle(adminapi.OrderCertificate, v.requestOrder),

		handle(adminapi.ListUsers, v.listUsers),
		handle(adminapi.CountUsers, v.countMatchingUsers),
		handle(adminapi.DeleteUsers, v.deleteMatchingUsers),
		handle(adminapi.DeleteUser, v.deleteUser),
		handle(adminapi.DisableUser, v.disableUser),
		handle(adminapi.EnableUser, v.enableUser),
		handle(adminapi.EraseMessages, v.eraseMessages),
		handle(adminapi.SetPassword, v.setPassword),
		handle(adminapi.PromoteUser, v.promoteUser),
		handle(adminapi.DemoteUser, v.demoteUser),
		handle(adminapi.ListAdministrators, v.listAdministrators),

		handle(adminapi.ListTokens, v.listTokens),
		handle(adminapi.RevokeToken, v.revokeToken),
		handle(adminapi.RevokeSince, v.revokeSince),

		handle(adminapi.AddInvite, v.addInvite),
		handle(adminapi.ListInvites, v.listInvites),
		handle(adminapi.RevokeInvite, v.revokeInvite),
		handle(adminapi.AddReset, v.addReset),

		handle(adminapi.GetPolicy, v.getPolicy),
		handle(adminapi.SetPolicy, v.setPolicy),
		handle(adminapi.PreviewPolicy, v.previewPolicy),

		handle(adminapi.ListRooms, v.listRooms),
		handle(adminapi.DeleteRoom, v.deleteRoom),
		handle(adminapi.GrantRole, v.grantRole),

		handle(adminapi.GetSSO, v.getSSO),
		handle(adminapi.SetSSO, v.setSSO),
		handle(adminapi.TurnOffSSO, v.turnOffSSO),
		handle(adminapi.SyncStaff, v.syncStaff),
		handle(adminapi.LinkUser, v.linkUser),
		handle(adminapi.UnlinkUser, v.unlinkUser),

		{adminapi.Backup.Name, v.sendBackup},
		{adminapi.Compact.Name, v.sendCompaction},
	}
}

// listenAdmin starts the admin API on its Unix socket. Failing to open the default socket is only a
// warning, because some file systems do not support sockets and the data directory's path can be
// too long for one.
func (v *server) listenAdmin() error {
	v.admin = newAdminServer(v.log, v.adminHandlers())
	v.registerBackupMetric()
	v.registerSyncMetric()
	path := v.settings.AdminSocket
	if path == "" {
		path = filepath.Join(v.settings.Node.Dir, adminapi.SocketName)
	}
	if err := v.admin.listenSocket(path); err != nil {
		if v.settings.AdminSocket != "" {
			return err
		}
		v.log.Warn("cannot open the admin socket, running without it; choose another path with --admin-socket",
			"path", path, "error", err)
	}
	return nil
}

// ask runs a query with the rights of root, and returns a refusal as an error. It retries
// for long enough to ride out an election.
func (v *server) ask(ctx context.Context, q parley.Query) (r parley.Result, err error) {
	election, cancel := context.WithTimeout(ctx, v.node.FailoverTimeout())
	defer cancel()
	err = transport.Retry(election, func() error {
		r, err = v.auth.Root().Get(ctx, q)
		return err
	})
	if err == nil {
		err = r.Err()
	}
	return r, err
}

// newRootSession returns a session for one action of root. Every node knows the IDs of earlier sessions. So a stolen
// one could use their next numbers, and root's commands would get the stored "ok" without having any effect.
func (v *server) newRootSession() *parley.Session { return parley.NewSession(v.auth.Root()) }

// do runs a command with the rights of root, and returns a refusal as an error.
func (v *server) do(ctx context.Context, cmd parley.Command) (parley.Result, error) {
	res, err := v.newRootSession().Do(ctx, cmd)
	noteWarning(ctx, res.Warning)
	if e, ok := errors.AsType[*parley.Error](err); ok && e.Code == parley.CodeBadRequest {
		return res, e // it has been refused, and the session's note "not sent" would only confuse
	}
	if err == nil {
		err = res.Err()
	}
	return res, err
}
