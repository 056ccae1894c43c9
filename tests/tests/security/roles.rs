//! ACL roles. The expected replies are from the documentation of Valkey 9.2.

use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};
use std::fs;

/// Each line is a command, ` => `, and a part of its reply. Without these, the reply is OK.
#[track_caller]
fn expect(client: &mut Client, lines: &str) {
    for line in lines.lines().map(str::trim) {
        let (command, expected) = line.split_once(" => ").unwrap_or((line, "OK"));
        let reply = client.ask(&command.split(' ').collect::<Vec<_>>());
        assert!(reply.contains(expected), "{line}: {reply}");
    }
}

#[test]
fn each_role_is_checked_alone_and_a_refused_change_has_no_effect() {
    let server = Server::start(Kind::Balas, &[]);
    expect(
        &mut server.client(),
        "ACL SETROLE a +get ~a (+del ~c)
        ACL SETROLE b +set ~b
        ACL SETROLE unused
        ACL SETUSER app role=b,a,b -get
        ACL SETUSER app role=a,none => role does not exist
        ACL SETUSER app role=a, => Syntax error
        ACL SETROLE a ~b on => Error in ACL SETROLE modifier 'on': Syntax error
        ACL SETROLE a role=b => Syntax error
        ACL SETROLE a limit:ops=1 => Syntax error
        ACL SETROLE a,b => commas
        ACL DELROLE unused a => Role 'a' is assigned to one or more users
        ACL DRYRUN app GET a
        ACL DRYRUN app DEL c
        ACL DRYRUN app SET b 1
        ACL DRYRUN app GET b => no permissions
        AUTH a any => WRONGPASS",
    );
    assert_eq!(server.call(&["ACL", "GETUSER", "app"]).items()[13].texts(), ["b", "a"]);
    assert_eq!(server.call(&["ACL", "GETROLE", "a"]).items()[11].texts(), ["app"]);
    expect(
        &mut server.client(),
        "ACL SETUSER app resetroles +@pathhash -phset -backup|start +config|info
        ACL DRYRUN app GET a => no permissions
        ACL DELROLE a a unused none => 2",
    );
    assert_eq!(server.call(&["ACL", "ROLES"]).texts(), ["b"]);
}

#[test]
fn the_digest_is_that_of_valkey() {
    expect(
        &mut Server::start(Kind::Balas, &[]).client(),
        "ACL DIGEST => 19566a9119379147926cb177af97ea4c8cc6cd5ef252ae6e6a0c587ae174e731
        ACL SETROLE reader ~data:* +get
        ACL SETUSER bob on >bob role=reader
        ACL SETROLE reader +set
        ACL DIGEST => 6ea056a39eb57b0bc9a85f0c640913946216f6b44563dba043ab489f81c9d47f",
    );
}

#[test]
fn a_changed_role_applies_to_connected_clients() {
    for change in ["ACL SETROLE all resetchannels &kept -monitor -set", "ACL LOAD"] {
        let mut server = Server::new(Kind::Balas, &["aclfile users.acl", "io-threads 2"]);
        let path = server.dir.join("users.acl");
        let write =
            |rules: &str| fs::write(&path, format!("user app on nopass role=all\nrole all ~* {rules}"));
        write("&* +@all").unwrap();
        server.restart();
        let lines = ["MULTI\nSET a 1 => QUEUED", "SUBSCRIBE kept => 1", "SUBSCRIBE lost => 1", "MONITOR"];
        let [mut writer, mut kept, mut lost, mut monitor] = lines.map(|lines| {
            let mut client = server.client();
            expect(&mut client, &format!("AUTH app any\n{lines}"));
            client
        });
        write("&kept +@all -monitor -set").unwrap();
        expect(&mut server.client(), change);
        expect(&mut writer, "EXEC => NOPERM\nSET a 1 => NOPERM\nEXISTS a => 0");
        assert!(kept.try_call(&["PING"]).is_ok());
        assert!(lost.try_call(&["PING"]).is_err() && monitor.try_call(&["PING"]).is_err());
    }
}

#[test]
fn roles_are_the_same_after_a_restart() {
    for (directive, save) in [("aclfile users", "ACL SAVE"), ("include users", "CONFIG REWRITE")] {
        let mut server = Server::new(Kind::Balas, &[directive]);
        fs::write(server.dir.join("users"), "user app role=app\nrole app +get\nrole same +set\n").unwrap();
        server.restart();
        for change in ["SETROLE app (~it\\x +del)", "SETROLE a=b ~it's", "DELROLE a=b => 1"] {
            expect(&mut server.client(), &format!("ACL {change}\n{save}"));
            let before = server.call(&["ACL", "LIST"]);
            server.restart();
            assert_eq!(server.call(&["ACL", "LIST"]), before);
        }
    }
}

#[test]
fn invalid_roles_in_files_are_refused() {
    let mut running = Server::new(Kind::Balas, &["aclfile users.acl"]);
    let path = running.dir.join("users.acl");
    fs::write(&path, "role old").unwrap();
    running.restart();
    for (lines, error) in [
        ("role a\nrole a", "Duplicate role"),
        ("role a >hidden", "Error in role declaration"),
        ("role a,b", "commas"),
        ("role a\nuser app role=old", "role does not exist"),
    ] {
        fs::write(&path, lines).unwrap();
        expect(&mut running.client(), &format!("ACL LOAD => {error}\nACL ROLES => old"));
        let mut server = Server::new(Kind::Balas, &[lines]);
        server.launch();
        assert_eq!(server.wait_for_exit(), Some(1));
        assert!(server.log().contains(error) && !server.log().contains("hidden"), "{}", server.log());
    }
}
