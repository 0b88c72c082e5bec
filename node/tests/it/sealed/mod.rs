//! Sealed records between nodes. The store's own tests cover sealing itself.

mod catch_up;
mod nodes;
