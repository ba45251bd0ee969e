"""The command-line programs: thin clients that look a command up in a generated table and call pvedaemon."""
