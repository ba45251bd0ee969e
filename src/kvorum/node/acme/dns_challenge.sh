# Adds or removes one TXT record with a DNS script of acme.sh. dns_challenge.py starts it:
#
#     dash -c TEXT_OF_THIS_FILE NAME ACME_SH_FOLDER WORK_FOLDER PROVIDER add|rm RECORD VALUE
#
# Standard input has the settings: a line with the name, then a line with the value. `read` assigns them, so
# the shell never parses a value. They are not exported, so they are in no process's environment.
# The shell is dash, because bash runs commands that it finds in the operands of arithmetic.

kvorum_folder=$1 kvorum_provider=$3 kvorum_action=$4 kvorum_record=$5 kvorum_value=$6
export HOME="$2" TMPDIR="$2"
cd "$HOME" || exit

set -- true # acme.sh ends by running its arguments
. "$kvorum_folder/acme.sh"
NO_TIMESTAMP=1 USER_AGENT=$DEFAULT_USER_AGENT ACCOUNT_CONF_PATH=account DOMAIN_CONF=domain
LE_WORKING_DIR=$HOME LE_TEMP_DIR=$HOME HTTP_HEADER=http.header

# acme.sh saves values as shell code, and evaluates that to read them. Here, each value is a file of its own.
_save_conf() { printf %s "$3" >"saved.$1.$2"; }
_read_conf() { cat "saved.$1.$2" 2>/dev/null; }
_clear_conf() { rm -f "saved.$1.$2"; }

# Some scripts put a value into sed's program, where GNU's sed could run it as a command.
sed() { command sed --sandbox "$@"; }

# Every user can see a command line. So curl gets headers, bodies and URLs as a configuration from a pipe.
kvorum_line() {
  printf '%s "' "$1"
  printf %s "$2" | sed -z 's/[\\"]/\\&/g; s/\n/\\n/g; s/\r/\\r/g'
  printf '"\n'
}
curl() (
  if [ "$1" = --help ]; then exec curl "$@"; fi
  while [ $# -gt 0 ]; do
    case $1 in
    -H | -X | --user-agent | --dump-header | --connect-timeout | --cacert | --capath | --data*)
      if [ -n "$2" ] || [ "$1" = --data ]; then kvorum_line "$1" "$2"; fi
      shift
      ;;
    -L | -g | -I | --silent | --insecure) printf '%s\n' "$1" ;;
    *) kvorum_line --url "$1" ;;
    esac
    shift
  done | command curl --disable --show-error --proto =http,https --max-time 120 --config -
)

while IFS= read -r kvorum_name; do
  IFS= read -r "$kvorum_name"
done
if [ -n "$https_proxy" ]; then export http_proxy https_proxy; fi
if [ -s own.sh ]; then . ./own.sh; else . "$kvorum_folder/dnsapi/dns_$kvorum_provider.sh"; fi
"dns_${kvorum_provider}_$kvorum_action" "$kvorum_record" "$kvorum_value"
