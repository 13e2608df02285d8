//! The calls of a read model. Every source goes through this, so a model cannot tell them apart.

use etcd_log::KeyRange;

use super::contract::{FLUSH_COMMITS, ModelError, ReadModel};
use crate::model::commit::Commit;
use crate::model::key_value::KeyState;
use crate::model::position::Bookmark;
use crate::state::State;

/// Limits what a model gets to its prefix, and flushes it. It is for the crates of this project, and may change.
#[doc(hidden)]
#[derive(Debug)]
pub struct Delivery {
    prefix: Vec<u8>,
    /// The bookmark of the last commit, and the number of commits since the last flush.
    last: Bookmark,
    unflushed: usize,
}

impl Delivery {
    pub fn to(model: &dyn ReadModel) -> Self {
        Self { prefix: model.key_prefix().to_vec(), last: Bookmark::default(), unflushed: 0 }
    }

    /// Delivers a whole first state.
    pub fn state(&mut self, model: &mut dyn ReadModel, state: &State) -> Result<(), ModelError> {
        model.begin_state(state.position())?;
        for key in state.tree().keys_in(&KeyRange::all()) {
            self.key(model, &KeyState::from(&key))?;
        }
        model.flush(state.bookmark())
    }

    /// Delivers a key of a first state.
    pub fn key(&mut self, model: &mut dyn ReadModel, key: &KeyState) -> Result<(), ModelError> {
        if key.key.as_bytes().starts_with(&self.prefix) { model.load_key(key) } else { Ok(()) }
    }

    /// Delivers the next commit.
    pub fn commit(&mut self, model: &mut dyn ReadModel, commit: &Commit) -> Result<(), ModelError> {
        if self.prefix.is_empty() {
            model.apply(commit)?;
        } else if commit.concerns(&self.prefix) {
            model.apply(&commit.limited_to(&self.prefix))?;
        }

        self.last = commit.bookmark();
        self.unflushed += 1;
        if self.unflushed >= FLUSH_COMMITS { self.flush(model) } else { Ok(()) }
    }

    /// Flushes the model, unless no commit has passed since the last time.
    pub fn flush(&mut self, model: &mut dyn ReadModel) -> Result<(), ModelError> {
        if self.unflushed == 0 {
            return Ok(());
        }
        self.unflushed = 0;
        model.flush(self.last)
    }

    /// Tells the model that it has caught up.
    pub fn caught_up(&mut self, model: &mut dyn ReadModel) -> Result<(), ModelError> {
        self.flush(model)?;
        model.caught_up()
    }
}
