//! The objects that clients work on: their commands, and what one correct server would reply.

use jepsen::reply::Reply;
use porcupine_rs::Model;

/// A transfer is refused if it would take an account below this.
const BALANCE_MIN: i64 = -10;
const TRANSFER: &str = "local amount = tonumber(ARGV[1]) \
    if (redis.call('GET', KEYS[1]) or 0) - amount < tonumber(ARGV[2]) then return {} end \
    return {redis.call('DECRBY', KEYS[1], amount), redis.call('INCRBY', KEYS[2], amount)}";

#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Register,
    Counter,
    List,
    Queue,
    Accounts,
}

#[derive(Clone, Copy, Debug)]
pub enum Call {
    Get,
    Set(i64),
    CompareAndSet(i64, i64),
    Add(i64),
    Range,
    Push(i64),
    BlockingPop,
    Balances,
    Transfer { from: usize, amount: i64 },
}

impl Kind {
    pub const ALL: [Kind; 5] =
        [Kind::Register, Kind::Counter, Kind::List, Kind::Queue, Kind::Accounts];

    /// The call that returns the whole state.
    pub fn read(self) -> Call {
        match self {
            Kind::Register | Kind::Counter => Call::Get,
            Kind::List | Kind::Queue => Call::Range,
            Kind::Accounts => Call::Balances,
        }
    }

    /// A random write. `value` is one more than that of the object's previous write.
    pub fn write(self, value: i64) -> Call {
        match self {
            Kind::Register if fastrand::bool() => Call::CompareAndSet(value - 1, value),
            Kind::Register => Call::Set(value),
            Kind::Counter => Call::Add(value),
            Kind::Queue if fastrand::bool() => Call::BlockingPop,
            Kind::List | Kind::Queue => Call::Push(value),
            Kind::Accounts => Call::Transfer { from: fastrand::usize(..2), amount: value % 9 + 1 },
        }
    }
}

impl Call {
    pub fn is_write(self) -> bool {
        !matches!(self, Call::Get | Call::Range | Call::Balances)
    }

    pub fn words(self, key: &str) -> Vec<String> {
        let line = match self {
            Call::Get => format!("GET|{key}"),
            Call::Set(value) => format!("SET|{key}|{value}"),
            Call::CompareAndSet(old, new) => format!("SET|{key}|{new}|IFEQ|{old}"),
            Call::Add(amount) => format!("INCRBY|{key}|{amount}"),
            Call::Range => format!("LRANGE|{key}|0|-1"),
            Call::Push(value) => format!("RPUSH|{key}|{value}"),
            Call::BlockingPop => format!("BLPOP|{key}|0.05"),
            Call::Balances => format!("MGET|{key}0|{key}1"),
            Call::Transfer { from, amount } => {
                format!("EVAL|{TRANSFER}|2|{key}{from}|{key}{}|{amount}|{BALANCE_MIN}", 1 - from)
            }
        };
        line.split('|').map(str::to_owned).collect()
    }

    /// Changes the state, and returns the numbers in the correct reply.
    fn apply(self, state: &mut Vec<i64>) -> Vec<i64> {
        match self {
            Call::Get | Call::Range | Call::Balances => state.clone(),
            Call::CompareAndSet(old, _) if *state != [old] => Vec::new(),
            Call::Set(value) | Call::CompareAndSet(_, value) => {
                *state = vec![value];
                vec![1]
            }
            Call::Add(amount) => {
                *state = vec![state.iter().sum::<i64>() + amount];
                state.clone()
            }
            Call::Push(value) => {
                state.push(value);
                vec![state.len() as i64]
            }
            Call::BlockingPop => state.drain(..state.len().min(1)).collect(),
            Call::Transfer { from, amount }
                if state.get(from).unwrap_or(&0) - amount < BALANCE_MIN =>
            {
                Vec::new()
            }
            Call::Transfer { from, amount } => {
                state.resize(2, 0);
                state[from] -= amount;
                state[1 - from] += amount;
                vec![state[from], state[1 - from]]
            }
        }
    }
}

/// The numbers in a reply. OK counts as 1.
pub fn numbers(reply: &Reply) -> Vec<i64> {
    match reply {
        Reply::Simple(_) => vec![1],
        Reply::Integer(number) => vec![*number],
        Reply::Array(list) => list.iter().flat_map(numbers).collect(),
        Reply::Bulk(_) | Reply::Error(_) => {
            reply.text().and_then(|it| it.parse().ok()).into_iter().collect()
        }
    }
}

#[derive(Clone, Debug)]
pub struct Sequential;

impl Model for Sequential {
    type State = Vec<i64>;
    /// A call with its reply, if that is known.
    type Op = (Call, Option<Vec<i64>>);
    /// The address that it was sent to.
    type Metadata = String;

    fn init() -> Vec<i64> {
        Vec::new()
    }

    fn step(state: &Vec<i64>, (call, reply): &Self::Op) -> (bool, Vec<i64>) {
        let mut state = state.clone();
        let correct = call.apply(&mut state);
        (reply.as_ref().is_none_or(|reply| *reply == correct), state)
    }
}
